// Command kube puts the load of a large Kubernetes cluster on a real etcd and on Hawser, in turn.
// It reports the highest write rate of each, and the cost of a fixed rate.
// docs/internals/measuring.md describes the method.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"path/filepath"
	"runtime/debug"
	"slices"
	"syscall"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	if err := run(ctx, os.Args[1:]); err != nil && !errors.Is(err, flag.ErrHelp) {
		fmt.Fprintln(os.Stderr, "kube:", err)
		os.Exit(1)
	}
}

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
	if err := errors.Join(os.MkdirAll(o.dir, 0o700), os.MkdirAll(filepath.Dir(o.json), 0o755), writeJSON(o, nil)); err != nil {
		return err
	}
	s, order := newShapes(o.Seed), slices.Clone(o.targets)
	var results []*result
	for round := 1; round <= o.Rounds; round++ {
		for _, t := range order {
			say("round %d, %s", round, t.name)
			r := &result{Work: "kube", Target: t.name, Round: round, Members: t.members}
			results = append(results, r)
			err := measure(ctx, o, s, t, r)
			if err != nil {
				r.Failure, err = err.Error(), fmt.Errorf("%s: %w", t.name, err)
			}
			if err := errors.Join(err, writeJSON(o, results)); err != nil {
				return err
			}
		}
		slices.Reverse(order)
	}
	report(os.Stdout, o, results)
	return nil
}
