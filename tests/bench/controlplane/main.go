// Command controlplane runs Kubernetes' control plane on a real etcd and on Hawser, with nodes that
// KWOK simulates. It reports what a rolling update costs, and what the stores use at rest.
// docs/internals/measuring.md describes the method.
package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"sync"

	"github.com/hawser-kv/hawser/tests/bench/harness"
)

func main() { harness.Main("controlplane", run) }

func say(format string, args ...any) { fmt.Fprintf(os.Stderr, format+"\n", args...) }

func run(ctx context.Context, args []string) (err error) {
	o, err := parse(args)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeoutCause(ctx, o.limit, fmt.Errorf("not done within %s", o.limit))
	defer cancel()
	var results []result
	save := func() error { return harness.WriteJSON(o.json, map[string]any{"options": o, "results": results}) }
	if err := save(); err != nil {
		return err
	}
	ctx, abort := context.WithCancelCause(ctx)
	defer abort(nil)
	var planes []*plane
	defer func() {
		for _, p := range planes {
			p.stop(err != nil)
		}
	}()
	for _, t := range o.targets {
		p, err := startPlane(ctx, o, t, abort)
		if err != nil {
			return fmt.Errorf("%s: %w", t.name, err)
		}
		planes = append(planes, p)
		if err := populate(ctx, p.api, o.Nodes, o.Pods); err != nil {
			return fmt.Errorf("%s: %w", t.name, err)
		}
		say("%s runs %d pods on %d nodes", t.name, o.Pods, o.Nodes)
	}
	for round := 1; round <= o.Rounds; round++ {
		measured, err := measureRound(ctx, o, planes, round)
		results = append(results, measured...)
		if err := errors.Join(err, save()); err != nil {
			return err
		}
		slices.Reverse(planes)
	}
	return report(os.Stdout, o.targets, results)
}

// measureRound updates the pods of each plane in turn. It then measures all planes at rest at the
// same time, which cancels the machine's drift.
func measureRound(ctx context.Context, o *options, planes []*plane, round int) ([]result, error) {
	results := make([]result, len(planes))
	elected := make([]leaders, len(planes))
	for i, p := range planes {
		r := &results[i]
		r.Target, r.Round = p.name, round
		var err error
		if elected[i], err = awaitLeaders(ctx, p.api); err != nil {
			return nil, fmt.Errorf("%s: %w", p.name, err)
		}
		if r.Update, err = measure(ctx, p, func() error { return update(ctx, o, p, round) }); err != nil {
			return nil, fmt.Errorf("%s: %w", p.name, err)
		}
		say("round %d, %s, update: %v", round, p.name, r.Update)
	}
	if err := harness.Pause(ctx, o.Settle); err != nil {
		return nil, err
	}
	err := harness.Together(ctx, len(planes), func(ctx context.Context, i int) (err error) {
		p := planes[i]
		if results[i].Rest, err = measure(ctx, p, func() error { return rest(ctx, o, p, round) }); err == nil {
			say("round %d, %s, at rest: %v", round, p.name, results[i].Rest)
			err = elected[i].verify(ctx, p.api)
		}
		if err != nil {
			return fmt.Errorf("%s: %w", p.name, err)
		}
		return nil
	})
	if err != nil {
		return nil, err
	}
	return results, nil
}

// update replaces all pods, with faults if they are wanted.
func update(ctx context.Context, o *options, p *plane, round int) error {
	if !o.Faults {
		return rollOut(ctx, p, o.Pods, round)
	}
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	var faults sync.WaitGroup
	var faultErr error
	faults.Go(func() {
		if faultErr = disturb(ctx, p, o.Pods, round); faultErr != nil {
			cancel(faultErr)
		}
	})
	if err := rollOut(ctx, p, o.Pods, round); err != nil {
		cancel(err)
		faults.Wait()
		return err
	}
	faults.Wait()
	return faultErr
}

// rest waits, and profiles the members meanwhile if that is wanted.
func rest(ctx context.Context, o *options, p *plane, round int) error {
	if o.profiles == "" {
		return harness.Pause(ctx, o.Rest)
	}
	return p.profile(ctx, o.Rest, o.profiles, fmt.Sprint("rest-", round))
}
