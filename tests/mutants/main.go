// Command mutants measures the power of the simulation. It runs the product with one wrong change
// at a time, and reports the CPU time until a random seed fails. See README.md.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"
)

func main() {
	if err := run(); err != nil {
		fmt.Fprintln(os.Stderr, "mutants:", err)
		os.Exit(1)
	}
}

func run() error {
	pattern := flag.String("run", "", "run only the mutants whose names match this `regexp`")
	budget := flag.Duration("cpu", 10*time.Minute, "CPU time for each mutant")
	jobs := flag.Int("jobs", runtime.GOMAXPROCS(0), "number of mutants that run at once")
	with := flag.String("with", "", "`features` that every world has, as for the explorer")
	overlay := flag.String("overlay", "", "only write the overlay of the mutant with this `name`, and print its path")
	explorer := flag.String("explorer", "", "only build the explorer into this `file`; with -run, "+selectorVariable+" selects one of those mutants in it")
	sampled := flag.Bool("sample", false, "run only the sample of the release check")
	flag.Parse()
	if flag.NArg() > 0 || *budget <= 0 || *jobs <= 0 {
		return errors.New("-cpu and -jobs must be positive, and there are no arguments but flags")
	}
	out, err := exec.Command("go", "list", "-m", "-f", "{{.Dir}}").Output()
	if err != nil {
		return fmt.Errorf("find the module's root: %w", err)
	}
	root := strings.TrimSpace(string(out))
	if *explorer != "" {
		return buildOnly(root, *pattern, *explorer)
	}
	if *overlay != "" {
		*pattern = "^" + regexp.QuoteMeta(*overlay) + "$"
	}
	mutants := allMutants()
	if *sampled {
		mutants = sample()
	}
	mutants, err = matching(mutants, *pattern)
	if err != nil {
		return err
	}
	if *overlay != "" {
		path, err := mutants[0].writeOverlay(root, filepath.Join(root, "bin", "mutants", *overlay))
		if err == nil {
			fmt.Println(path)
		}
		return err
	}
	results, err := judgeAll(root, mutants, *budget, *jobs, *with)
	if err != nil {
		return err
	}
	fmt.Print("\n", table(results))
	return verdict(results)
}

// buildOnly builds an explorer with the schema of the mutants that match a pattern, or with "" of none.
func buildOnly(root, pattern, file string) error {
	binary, err := filepath.Abs(file)
	if err != nil {
		return err
	}
	s := newSchema(root)
	if pattern != "" {
		mutants, err := matching(allMutants(), pattern)
		if err != nil {
			return err
		}
		for _, m := range mutants {
			if shared, err := s.add(m); err != nil {
				return err
			} else if !shared {
				fmt.Fprintf(os.Stderr, "mutants: %s is left out, because it changes more than the bodies of functions\n", m.name)
			}
		}
	}
	return buildExplorer(context.Background(), root, s.files(), binary)
}

// matching returns the mutants whose names match, at least one.
func matching(mutants []mutant, pattern string) ([]mutant, error) {
	re, err := regexp.Compile(pattern)
	if err != nil {
		return nil, err
	}
	mutants = slices.DeleteFunc(mutants, func(m mutant) bool { return !re.MatchString(m.name) })
	if len(mutants) == 0 {
		return nil, fmt.Errorf("no mutant matches %s", pattern)
	}
	return mutants, nil
}

// judgeAll prints each result as it comes, and returns them in the order of the mutants. After an
// interrupt, the remaining ones are not judged.
func judgeAll(root string, mutants []mutant, budget time.Duration, jobs int, with string) ([]result, error) {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	dir, err := os.MkdirTemp("", "hawser-mutants-")
	if err != nil {
		return nil, err
	}
	defer os.RemoveAll(dir)
	w, err := newWorkshop(ctx, root, dir, mutants)
	if err != nil {
		return nil, err
	}
	if with != "" {
		w.worlds = []string{"-with", with}
	}
	results, slots := make([]result, len(mutants)), make(chan struct{}, jobs)
	var running sync.WaitGroup
	for i, m := range mutants {
		slots <- struct{}{}
		running.Go(func() {
			results[i] = w.judge(ctx, m, budget)
			fmt.Println(results[i])
			<-slots
		})
	}
	running.Wait()
	return results, nil
}
