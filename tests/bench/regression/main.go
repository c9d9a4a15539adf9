// Command regression runs the README's benchmarks at small sizes on two binaries in turn, and prints
// their figures side by side. It fails if a benchmark does, but not for a slow result. `make bench-release`
// builds the programs that it runs.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/hawser-kv/hawser/tests/bench/harness"
)

// runLimit ends a program that hangs.
const runLimit = 10 * time.Minute

type options struct{ previous, current, programs string }

func main() { harness.Main("regression", run) }

func run(ctx context.Context, args []string) error {
	var o options
	flags := flag.NewFlagSet("regression", flag.ContinueOnError)
	flags.StringVar(&o.previous, "previous", "", "binary of the previous release")
	flags.StringVar(&o.current, "hawser", filepath.Join("bin", "hawser"), "binary of hawser, built in the same way")
	flags.StringVar(&o.programs, "programs", filepath.Join("bin", "benchmarks"), "directory with the programs of tests/bench")
	var pattern regexp.Regexp
	flags.TextVar(&pattern, "run", regexp.MustCompile(""), "run only the benchmarks whose names match this `regexp`")
	rounds := flags.Int("rounds", 0, "rounds of each benchmark (default: its own number)")
	if err := flags.Parse(args); err != nil {
		return err
	}
	if flags.NArg() > 0 || o.previous == "" || *rounds < 0 {
		return errors.New("needs -previous, and takes only flags, with positive values; see -h")
	}
	var all []comparison
	var failed error
	for _, b := range headlines {
		if !pattern.MatchString(b.name) {
			continue
		}
		if *rounds > 0 {
			b.rounds = *rounds
		}
		compared, err := o.compare(ctx, b)
		all = append(all, compared...)
		failed = errors.Join(failed, err)
	}
	if len(all) == 0 && failed == nil {
		return fmt.Errorf("no benchmark matches %s", &pattern)
	}
	fmt.Print("\n", table(all))
	return failed
}

// compare runs a benchmark's rounds. The binaries take turns to go first, so that a drift of the machine meets both.
func (o options) compare(ctx context.Context, b benchmark) ([]comparison, error) {
	compared := make([]comparison, len(b.figures))
	binaries := [...]string{previous: o.previous, current: o.current}
	order := []build{previous, current}
	for round := range b.rounds {
		for _, which := range order {
			fmt.Printf("\n== %s, round %d, %s, at %s\n", b.name, round+1, binaries[which], time.Now().Format(time.TimeOnly))
			values, err := o.measure(ctx, b, binaries[which])
			if err != nil {
				return nil, fmt.Errorf("%s on %s: %w", b.name, binaries[which], err)
			}
			for i, value := range values {
				compared[i].figure = b.figures[i]
				compared[i].rounds[which] = append(compared[i].rounds[which], value)
			}
		}
		slices.Reverse(order)
	}
	return compared, nil
}

// measure runs a benchmark once, and returns the values of its figures.
func (o options) measure(ctx context.Context, b benchmark, binary string) ([]float64, error) {
	dir, err := os.MkdirTemp("", "hawser-regression-")
	if err != nil {
		return nil, err
	}
	defer os.RemoveAll(dir)
	ctx, cancel := context.WithTimeout(ctx, runLimit)
	defer cancel()
	file := filepath.Join(dir, "results.json")
	args := append(strings.Fields(b.args), "-hawser", binary, b.outputFlag, file)
	cmd := exec.CommandContext(ctx, filepath.Join(o.programs, b.program), args...)
	cmd.Stdout, cmd.Stderr = os.Stdout, os.Stderr
	// After SIGTERM, the program stops its servers.
	cmd.Cancel = func() error { return cmd.Process.Signal(syscall.SIGTERM) }
	cmd.WaitDelay = time.Minute
	// Freeing the blocks of the last run's files must not stall this one.
	syscall.Sync()
	if err := cmd.Run(); err != nil {
		return nil, err
	}
	output, err := os.ReadFile(file)
	if err != nil {
		return nil, err
	}
	return b.values(output)
}
