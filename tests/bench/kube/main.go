// Command kube puts the load of a large Kubernetes cluster on a real etcd and on Hawser, in turn.
// It reports the highest write rate of each, and the cost of a fixed rate.
// docs/internals/measuring.md describes the method.
package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"runtime/debug"
	"slices"

	"github.com/hawser-kv/hawser/tests/bench/harness"
)

func main() { harness.Main("kube", run) }

func say(format string, args ...any) { fmt.Fprintf(os.Stderr, format+"\n", args...) }

func run(ctx context.Context, args []string) error {
	o, err := parse(args)
	if err != nil {
		return err
	}
	if o.limit > 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeoutCause(ctx, o.limit, fmt.Errorf("not done within %s", o.limit))
		defer cancel()
	}
	debug.SetGCPercent(400) // it shares the machine with the servers
	// A file that cannot be written should fail the run now, and not after an hour.
	if err := writeJSON(o, nil); err != nil {
		return err
	}
	s, order := newShapes(o.Seed), slices.Clone(o.targets)
	var results []*result
	var failed error
	for round := 1; round <= o.Rounds; round++ {
		for _, t := range order {
			say("round %d, %s", round, t.name)
			r := &result{Work: "kube", Target: t.name, Round: round, Members: t.members}
			results = append(results, r)
			// The other targets are still worth measuring after one has failed.
			if err := measure(ctx, o, s, t, r); err != nil {
				say("  failed: %v", err)
				r.Failure, failed = err.Error(), errors.Join(failed, fmt.Errorf("%s: %w", t.name, err))
			}
			if err := writeJSON(o, results); err != nil || ctx.Err() != nil {
				return errors.Join(failed, err, ctx.Err())
			}
		}
		slices.Reverse(order)
	}
	if failed == nil {
		report(os.Stdout, o, results)
	}
	return failed
}
