// Command explore runs the simulation on fresh seeds until its time is up, and shrinks a failure to the
// fewest features that show it. With -seed it replays one case. `make sim` and `make mutants` use it.
package main

import (
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"runtime"
	"runtime/debug"
	"runtime/pprof"
	"strings"
	"time"

	"github.com/hawser-kv/hawser/tests/simulation"
)

const (
	exitFailure = 1
	exitUsage   = 2
	// coverageSeeds is the number of seeds from which on every event must have been reached.
	coverageSeeds = 20_000
)

func main() {
	// A world keeps little and makes much garbage.
	debug.SetGCPercent(800)
	debug.SetMemoryLimit(int64(runtime.GOMAXPROCS(0)) << 29)
	os.Exit(run(os.Args[1:], os.Stdout, os.Stderr, simulate))
}

// simulator runs one case.
type simulator func(simulation.Case) (simulation.Stats, error)

func simulate(c simulation.Case) (simulation.Stats, error) {
	opt, err := c.Options()
	if err != nil {
		return simulation.Stats{}, err
	}
	return simulation.Simulate(opt)
}

func featureFlag(to *[]simulation.Feature) func(string) error {
	return func(list string) error {
		for name := range strings.SplitSeq(list, ",") {
			*to = append(*to, simulation.Feature(name))
		}
		return nil
	}
}

// run executes the command, and returns its exit code.
func run(args []string, stdout, stderr io.Writer, sim simulator) int {
	flags := flag.NewFlagSet("explore", flag.ContinueOnError)
	flags.SetOutput(stderr)
	s := search{sim: sim, out: stdout}
	flags.DurationVar(&s.wallLimit, "time", 0, "stop after this time (default 10m without -cpu or -count)")
	flags.DurationVar(&s.cpuLimit, "cpu", 0, "stop after this CPU time")
	flags.IntVar(&s.seedLimit, "count", 0, "stop after this many seeds")
	flags.IntVar(&s.workers, "workers", runtime.GOMAXPROCS(0), "worlds that run at once")
	flags.BoolVar(&s.keepGoing, "keep-going", false, "list all failures, and shrink none")
	flags.Uint64Var(&s.first.Seed, "from", 0, "the first seed (default: a random one)")
	flags.Uint64Var(&s.first.Variant, "variant", 0, "another course of events in the same world")
	flags.Func("with", "`features` that every world has: "+simulation.JoinFeatures(simulation.Features()), featureFlag(&s.first.With))
	flags.Func("without", "`features` that no world has", featureFlag(&s.first.Without))
	flags.BoolVar(&s.first.Only, "only", false, "draw no features beyond -with")
	seed := flags.Uint64("seed", 0, "replay this seed")
	shrinks := flags.Bool("shrink", false, "with -seed: shrink its failure")
	logs := flags.Bool("log", false, "with -seed: print the servers' logs to stderr")
	asJSON := flags.Bool("json", false, "print only the result as JSON, and each seed to stderr when it begins")
	profile := flags.String("cpuprofile", "", "write a CPU profile to this `file`")
	switch err := flags.Parse(args); {
	case errors.Is(err, flag.ErrHelp):
		return 0
	case err != nil:
		return exitUsage
	}
	replays := *shrinks || *logs
	flags.Visit(func(f *flag.Flag) { replays = replays || f.Name == "seed" })
	if replays && *seed == 0 {
		fmt.Fprintln(stderr, "explore: a replay needs a -seed above 0")
		return exitUsage
	}
	if _, err := s.first.Features(); err != nil {
		fmt.Fprintln(stderr, "explore:", err)
		return exitUsage
	}
	if flags.NArg() > 0 || s.workers < 1 || s.wallLimit < 0 || s.cpuLimit < 0 || s.seedLimit < 0 {
		fmt.Fprintln(stderr, "explore: takes only flags, with positive values; see -h")
		return exitUsage
	}
	// A world has one thread. A spare one would only spin whenever the engine's goroutines wake.
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(min(s.workers, runtime.GOMAXPROCS(0))))
	if *profile != "" {
		file, err := os.Create(*profile)
		if err == nil {
			defer file.Close()
			err = pprof.StartCPUProfile(file)
		}
		if err != nil {
			fmt.Fprintln(stderr, "explore:", err)
			return exitUsage
		}
		defer pprof.StopCPUProfile()
	}
	if *seed != 0 {
		if s.first.Seed = *seed; *logs {
			s.first.Log = stderr
		}
		return replay(s.first, *shrinks, stdout, sim)
	}
	if s.first.Seed == 0 {
		s.first.Seed = 1 + rand.Uint64N(1e12)
	}
	if s.wallLimit == 0 && s.cpuLimit == 0 && s.seedLimit == 0 {
		s.wallLimit = 10 * time.Minute
	}
	if *asJSON {
		s.out, s.begun = io.Discard, func(seed uint64) { fmt.Fprintln(stderr, "running seed", seed) }
		return printJSON(stdout, s.run())
	}
	fmt.Fprintf(stdout, "seeds from %d, %d at once\n", s.first.Seed, s.workers)
	t := s.run()
	missed := t.print(stdout)
	if len(t.failures) > 0 {
		if f := t.failures[0]; !s.keepGoing {
			fmt.Fprintf(stdout, "\n%v\n", f.err)
			printSmallest(f, stdout, sim)
		}
		return exitFailure
	}
	if drawn := !s.first.Only && len(s.first.With)+len(s.first.Without) == 0; drawn && t.seeds >= coverageSeeds && len(missed) > 0 {
		fmt.Fprintln(stdout, "FAIL: no seed reached:", strings.Join(missed, "; "))
		return exitFailure
	}
	return 0
}

func replay(c simulation.Case, shrinks bool, out io.Writer, sim simulator) int {
	features, _ := c.Features() // run has checked them
	fmt.Fprintln(out, "features:", simulation.JoinFeatures(features))
	stats, err := sim(c)
	if fmt.Fprintln(out, stats); err == nil {
		return 0
	}
	if fmt.Fprintln(out, err); shrinks {
		printSmallest(failure{c, err}, out, sim)
	}
	return exitFailure
}

func printSmallest(f failure, out io.Writer, sim simulator) {
	smallest := shrink(f, sim, time.Now().Add(shrinkTime))
	fmt.Fprintf(out, "\nFAIL: %s\nTo replay the smallest case:\n  %s\n", summary(smallest.err), smallest.Command())
}

func printJSON(out io.Writer, t *tally) int {
	type jsonFailure struct {
		Seed  uint64 `json:"seed"`
		Error string `json:"error"`
	}
	result := struct {
		Seeds      int          `json:"seeds"`
		CPUSeconds float64      `json:"cpu_seconds"`
		Failure    *jsonFailure `json:"failure,omitempty"`
	}{Seeds: t.seeds, CPUSeconds: t.cpu.Seconds()}
	if len(t.failures) > 0 {
		result.Failure = &jsonFailure{t.failures[0].Seed, summary(t.failures[0].err)}
	}
	if json.NewEncoder(out).Encode(result) != nil || result.Failure != nil {
		return exitFailure
	}
	return 0
}
