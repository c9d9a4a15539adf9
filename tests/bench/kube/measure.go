package main

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/hawser-kv/hawser/tests/bench/harness"
)

const sampleEvery = 2 * time.Second

// measure starts a target, fills it, runs the comparison or the soak, and times a restart. After an
// error, r has the figures up to it.
func measure(ctx context.Context, o *options, s *shapes, t target, r *result) (err error) {
	c, err := startCluster(ctx, o, t)
	if err != nil {
		return err
	}
	defer c.Stop()
	ctx, abort := context.WithCancelCause(ctx)
	defer abort(nil)
	defer func() {
		if cause := context.Cause(ctx); cause != nil {
			err = cause
		}
		err = errors.Join(err, c.Ended())
	}()
	objects, begin := newPopulation(s, o.Pods, o.Nodes), time.Now()
	if r.StoredBytes, err = fill(ctx, c.Conns, objects, o.Seed); err != nil {
		return err
	}
	r.FillSeconds = time.Since(begin).Seconds()
	say("  stored %d pods and %d nodes, %.0f MB, in %.0f s", o.Pods, o.Nodes, float64(r.StoredBytes)/1e6, r.FillSeconds)
	if t.system == "hawser" {
		if err := c.settle(ctx, o.Settle); err != nil {
			return err
		}
	}
	l := &load{o: o, cluster: c, checker: newChecker(), abort: abort}
	l.writer = newWriter(objects, l.checker, o)
	stopWatching, err := l.watch(ctx)
	if err != nil {
		return err
	}
	defer stopWatching()
	defer func() { r.EventsChecked = l.checker.checked() }()
	work := compare
	if o.Soak > 0 {
		work = soak
	}
	if err := work(ctx, l, r); err != nil {
		return err
	}
	stopWatching()
	if l.keepHistory { // The search has left each target another amount of history.
		ctx, cancel := context.WithTimeout(ctx, 10*patience)
		defer cancel()
		if _, err := pb.NewKVClient(c.Conns[0]).Compact(ctx, &pb.CompactionRequest{Revision: l.writer.revision.Load(), Physical: true}); err != nil {
			return fmt.Errorf("compacting before the restart: %w", err)
		}
	}
	return restart(ctx, c, r)
}

// compare measures the cost at the fixed rate, and then finds the highest rate. In this order, all
// targets have had the same writes when their disk and memory are measured.
func compare(ctx context.Context, l *load, r *result) error {
	o := l.o
	// Only the third compaction removes a whole period of history.
	warmUp, err := l.run(ctx, o.Common, 2*o.CompactEvery, patience)
	if err != nil {
		return err
	}
	say("  warm-up at %v", warmUp)
	r.Errors += warmUp.Errors

	scrubbed := func() (scrubCost, error) { return scrubCost{}, nil }
	if o.Scrub {
		scrubbed = meterScrub(ctx, l.cluster.Members[0])
	}
	profiled := make(chan error, 1)
	go func() { profiled <- profile(ctx, l, r) }()
	m := startMeter(l.cluster.Members)
	var fixed step
	sampling(m.sample, func() { fixed, err = l.run(ctx, o.Common, o.Duration, patience) })
	if err != nil {
		return err
	}
	say("  fixed rate of %v", fixed)
	if r.Scrub, err = scrubbed(); err != nil {
		return err
	}
	c, err := m.finish(fixed.Writes)
	err = errors.Join(err, <-profiled)
	r.Fixed, r.ServerMicros = &period{fixed, c}, c.MicrosPerWrite
	if r.Errors += fixed.Errors; err != nil || !o.Search {
		return err
	}

	l.keepHistory = true // A compaction in each short step would weigh far more than in Kubernetes.
	try := func(rate int) (bool, error) {
		// With this backlog, 2% of the step's writes are too late already.
		s, err := l.run(ctx, rate, o.Step, o.P99+o.Step/50)
		if err != nil {
			return false, fmt.Errorf("at %d writes a second: %w", rate, err)
		}
		say("  %v", s)
		r.Steps, r.Errors = append(r.Steps, s), r.Errors+s.Errors
		return s.Sustained, nil
	}
	if o.Rates != nil {
		r.HighestRate, err = climb(o.Rates, try)
	} else {
		sustained := fixed.Sustained
		if !sustained { // It may have failed only by a compaction.
			if sustained, err = try(o.Common); err != nil {
				return err
			}
		}
		r.HighestRate, err = search(o.Common, sustained, recovering(o.Common, sustained, try))
	}
	steps := append(slices.Clone(r.Steps), fixed)
	if i := slices.IndexFunc(steps, func(s step) bool { return s.Rate == r.HighestRate }); i >= 0 {
		r.Operations, r.Seconds = steps[i].Writes, float64(steps[i].Writes)/float64(r.HighestRate)
	}
	return err
}

// profile saves the members' CPU profiles of the period at the fixed rate, if they are wanted.
func profile(ctx context.Context, l *load, r *result) error {
	if l.o.profiles == "" {
		return nil
	}
	query := fmt.Sprintf("profile?seconds=%.0f", max(1, l.o.Duration.Seconds()))
	return harness.Together(ctx, len(l.cluster.Members), func(ctx context.Context, i int) error {
		name := fmt.Sprintf("n%d-kube-%s-%d.pb.gz", i+1, r.Target, r.Round)
		return harness.SaveProfile(ctx, l.cluster.Members[i], query, l.o.Duration, filepath.Join(l.o.profiles, name))
	})
}

// sampling calls sample regularly while work runs.
func sampling(sample, work func()) {
	done := make(chan struct{})
	go func() {
		defer close(done)
		work()
	}()
	tick := time.NewTicker(sampleEvery)
	defer tick.Stop()
	for {
		select {
		case <-tick.C:
			sample()
		case <-done:
			return
		}
	}
}
