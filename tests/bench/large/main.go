// Command large loads one member with many small keys, and prints what each operation costs at that
// size. A quiet client writes meanwhile, and the run fails if one of its requests does.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"iter"
	"path/filepath"
	"strings"
	"time"

	"github.com/hawser-kv/hawser/tests/bench/harness"
	"github.com/hawser-kv/hawser/tests/support/processes"
)

type options struct {
	keys        int
	systems     []string
	steps       iter.Seq[step]
	hawser, dir string
	memoryLimit string
	quietRate   int
	kill, keep  bool
	stepLimit   time.Duration
}

func main() { harness.Main("large", run) }

func parse(args []string) (options, error) {
	var o options
	f := flag.NewFlagSet("large", flag.ContinueOnError)
	f.IntVar(&o.keys, "keys", 2_000_000, "size of the store, a multiple of 1,000")
	systems := f.String("systems", "hawser", "any of etcd,hawser")
	chosen := f.String("steps", strings.Join(stepNames(), ","), "what follows the load, in order; - reads one from each line of the input")
	f.StringVar(&o.hawser, "hawser", filepath.Join("bin", "hawser"), "binary of Hawser")
	f.StringVar(&o.dir, "dir", filepath.Join("bin", "bench"), "directory for the data, on a disk")
	f.StringVar(&o.memoryLimit, "memory-limit-bytes", "4GiB", "limit of each member of Hawser")
	f.IntVar(&o.quietRate, "quiet-rate", 200, "puts per second of the quiet client")
	f.BoolVar(&o.kill, "kill", false, "kill the new member once, when it has a third of the data")
	f.BoolVar(&o.keep, "keep", false, "keep the data and the logs")
	f.DurationVar(&o.stepLimit, "step-limit", 2*time.Hour, "longest time of a step")
	if err := f.Parse(args); err != nil {
		return o, err
	}
	switch {
	case f.NArg() > 0:
		return o, fmt.Errorf("unexpected argument %q", f.Arg(0))
	case o.keys <= 0 || o.keys%(loadParts*directoryKeys) != 0:
		return o, errors.New("-keys must be a positive multiple of 1,000")
	case o.quietRate <= 0:
		return o, errors.New("-quiet-rate must be positive")
	}
	for system := range strings.SplitSeq(*systems, ",") {
		if system != "etcd" && system != "hawser" {
			return o, fmt.Errorf("no system %q; there are etcd and hawser", system)
		}
		o.systems = append(o.systems, system)
	}
	if *chosen == "-" && len(o.systems) > 1 {
		return o, errors.New("-steps - needs a single system")
	}
	var err error
	o.steps, err = chooseSteps(*chosen)
	return o, err
}

func run(ctx context.Context, args []string) error {
	o, err := parse(args)
	if err != nil {
		return err
	}
	machine, err := harness.DescribeMachine(o.dir)
	if err != nil {
		return err
	}
	fmt.Printf("%+v\n", machine)
	for _, system := range o.systems {
		if err := runSystem(ctx, o, system); err != nil {
			return fmt.Errorf("%s: %w", system, err)
		}
	}
	return nil
}

// runSystem prints the table of one system. It goes on after a failed step, because a load is expensive.
func runSystem(ctx context.Context, o options, system string) error {
	binary, err := harness.Binary(system, o.hawser)
	if err != nil {
		return err
	}
	isHawser := system == "hawser"
	flags := []string{"--quota-backend-bytes", "1099511627776", "--enable-pprof"}
	if isHawser {
		flags = append(flags, "--memory-limit-bytes", o.memoryLimit)
	}
	cluster, err := harness.Start(ctx, processes.Options{Binary: binary, Dir: o.dir, Members: 1, Flags: flags})
	if err != nil {
		return err
	}
	defer cluster.Stop()
	cluster.Keep = o.keep
	if isHawser {
		if err := cluster.AwaitVersion(ctx); err != nil {
			return err
		}
	}
	s, err := newStore(o, cluster)
	if err != nil {
		return err
	}
	fmt.Printf("\n%s with %d keys\n\n%s\n", system, o.keys, tableHeader)
	if err := s.measure(ctx, loadStep); err != nil {
		return err
	}
	var failures []error
	for step := range o.steps {
		if ctx.Err() != nil {
			break
		}
		if isHawser || !step.onlyHawser {
			failures = append(failures, s.measure(ctx, step))
		}
	}
	return errors.Join(append(failures, s.quietFailure, ctx.Err())...)
}
