// Command isolation measures what heavy clients cost a quiet one, on three nodes of Hawser and of
// etcd. With -memory, it runs all loads at once against Hawser's memory limit.
// docs/internals/measuring.md describes the method. It needs Linux.
package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"

	"github.com/hawser-kv/hawser/tests/bench/harness"
)

func main() { harness.Main("isolation", run) }

func say(format string, args ...any) { fmt.Fprintf(os.Stderr, format+"\n", args...) }

func run(ctx context.Context, args []string) error {
	if len(args) > 0 && args[0] == quietCommand {
		return runQuiet(ctx, args[1:])
	}
	o, err := parse(args)
	if err != nil {
		return err
	}
	var results []*result
	save := func() error { return harness.WriteJSON(o.json, map[string]any{"options": o, "results": results}) }
	// A file that cannot be written should fail the run now, and not at its end.
	if err := save(); err != nil {
		return err
	}
	var failed error
	for _, s := range o.scenarios {
		together := 1
		if o.inTurns(s.name) {
			together = len(o.targets)
		}
		for targets := range slices.Chunk(o.targets, together) {
			var measured []*result
			for _, t := range targets {
				say("%s, %s", s.name, t.name)
				measured = append(measured, &result{Work: s.name, Target: t.name})
			}
			if o.inTurns(s.name) {
				err = measureInTurns(ctx, o, s, targets, measured)
			} else {
				err = measure(ctx, o, s, targets[0], measured[0])
			}
			if err != nil {
				say("  failed: %v", err)
				failed = errors.Join(failed, fmt.Errorf("%s failed on %s", s.name, targets[0].name))
				for _, r := range measured {
					r.Failure = err.Error()
				}
			}
			results = append(results, measured...)
			if err := save(); err != nil || ctx.Err() != nil {
				return errors.Join(failed, err, ctx.Err())
			}
		}
	}
	printResults(o, results)
	return failed
}
