package main

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"google.golang.org/grpc"

	"github.com/hawser-kv/hawser/tests/bench/harness"
	"github.com/hawser-kv/hawser/tests/support/processes"
)

const (
	sampleEvery = 100 * time.Millisecond
	turn        = 500 * time.Millisecond
	// stepLimit ends a step of a load whose server does not answer.
	stepLimit = 2 * time.Minute
)

// stage is a cluster with a scenario's data and connections.
type stage struct {
	*harness.Cluster
	loads   []load
	conns   [][]*grpc.ClientConn
	tallies []tally
}

// newStage starts a cluster, which the caller stops.
func newStage(ctx context.Context, o *options, s scenario, t target) (_ *stage, err error) {
	flags := []string{"--quota-backend-bytes", "17179869184"}
	if o.profiles != "" {
		flags = append(flags, "--enable-pprof")
	}
	c, err := harness.Start(ctx, processes.Options{Binary: t.binary, Dir: o.dir, Members: o.Members, Flags: append(flags, t.flags...), PeerDelay: o.Delay})
	if err != nil {
		return nil, err
	}
	defer func() {
		if err != nil {
			c.Stop()
		}
	}()
	if t.name != "etcd" {
		if err := c.AwaitVersion(ctx); err != nil {
			return nil, err
		}
	}
	if t.proxied {
		if _, err := c.StartProxy(ctx, "--enable-pprof"); err != nil {
			return nil, err
		}
	}
	st := &stage{Cluster: c, loads: s.loads, tallies: make([]tally, len(s.loads))}
	for i, l := range s.loads {
		if !slices.ContainsFunc(s.loads[:i], func(earlier load) bool { return earlier.data == l.data }) {
			if err := l.data.fill(ctx, c); err != nil {
				return nil, err
			}
		}
		conns, err := c.Connect(c.Entries(), l.clients)
		if err != nil {
			return nil, err
		}
		st.conns = append(st.conns, conns)
	}
	return st, nil
}

// startLoads runs the loads until stop is called.
func (st *stage) startLoads(ctx context.Context) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	var clients sync.WaitGroup
	for i, l := range st.loads {
		for client, conn := range st.conns[i] {
			clients.Go(func() { l.run(ctx, st.Cluster, conn, client, &st.tallies[i]) })
		}
	}
	return func() {
		cancel()
		clients.Wait()
	}
}

// takeTurn runs the loads for a time, or one whole step of a load that has steps.
func (st *stage) takeTurn(ctx context.Context, length time.Duration) {
	if len(st.loads) == 1 && st.loads[0].once != nil {
		ctx, cancel := context.WithTimeout(ctx, stepLimit)
		defer cancel()
		st.loads[0].once(ctx, st.Cluster, &st.tallies[0])
		return
	}
	defer st.startLoads(ctx)()
	_ = harness.Pause(ctx, length) // the caller checks ctx
}

// take returns the counts of each load since the last call.
func (st *stage) take() (all []loadResult) {
	for i, l := range st.loads {
		all = append(all, loadResult{l.name, st.tallies[i].take()})
	}
	return all
}

// sampleUntil returns each member's largest resident memory until a time, and its usage then.
func (st *stage) sampleUntil(ctx context.Context, end time.Time) (largest []int64, _ harness.Usages, _ error) {
	largest = make([]int64, len(st.Processes()))
	for {
		usages, err := st.Usages()
		for i, u := range usages {
			largest[i] = max(largest[i], u.ResidentBytes)
		}
		if err != nil || !time.Now().Before(end) {
			return largest, usages, err
		}
		if err := harness.Pause(ctx, min(sampleEvery, time.Until(end))); err != nil {
			return largest, usages, err
		}
	}
}

// measure runs a scenario beside the quiet client. After an error, r has the complete intervals.
func measure(ctx context.Context, o *options, s scenario, t target, r *result) error {
	st, err := newStage(ctx, o, s, t)
	if err != nil {
		return err
	}
	defer st.Stop()
	// A limit must also hold during the fill, but a comparison is about the load.
	if !o.memory {
		for _, m := range st.Processes() {
			if err := m.ResetPeak(); err != nil {
				return err
			}
		}
	}
	client, err := startQuiet(ctx, o, st.Entries()[0].ClientURL())
	if err != nil {
		return err
	}
	defer client.kill()
	defer st.startLoads(ctx)()
	_, before, err := st.sampleUntil(ctx, time.Now().Add(o.Warmup))
	if err != nil {
		return err
	}
	quiet, err := client.take(false)
	if err != nil {
		return err
	}
	quiet.Latencies = nil // Errors and lost leases count in the warm-up too.
	st.take()
	profiles := startProfiles(ctx, o, st.Processes(), r)
	defer profiles.finish()
	begin, ownCPU := time.Now(), harness.OwnCPU()
	for from, until := begin, time.Duration(0); until < o.Duration; {
		until = min(o.Duration, until+cmp.Or(o.Interval, o.Duration))
		resident, usages, err := st.sampleUntil(ctx, begin.Add(until))
		if err != nil {
			return err
		}
		now, loads := time.Now(), st.take()
		r.add(loads, now.Sub(from), before, usages)
		r.GeneratorCores = (harness.OwnCPU() - ownCPU).Seconds() / r.Seconds
		r.SampledMiB = max(r.SampledMiB, mebibytes(slices.Max(resident)))
		profiles.snapshot(until)
		period, err := client.take(until == o.Duration)
		if err != nil {
			return err
		}
		quiet.add(period)
		r.setQuiet(quiet)
		if o.Interval > 0 {
			printInterval(from == begin, until, now.Sub(from), resident, r.PeakMiB, period, loads)
		}
		from, before = now, usages
	}
	return nil
}

// measureInTurns runs all targets at once, and gives them the load in short turns. That cancels the
// machine's drift, which exceeds the difference in CPU time that is of interest.
func measureInTurns(ctx context.Context, o *options, s scenario, targets []target, results []*result) error {
	var stages []*stage
	for _, t := range targets {
		st, err := newStage(ctx, o, s, t)
		if err != nil {
			return err
		}
		defer st.Stop()
		stages = append(stages, st)
	}
	// run goes round until a target has had the load for a total time, and returns the time that each had.
	run := func(total time.Duration) []time.Duration {
		spent := make([]time.Duration, len(stages))
		for slices.Max(spent) < total && ctx.Err() == nil {
			length := min(turn, total-slices.Max(spent))
			for i, st := range stages {
				begin := time.Now()
				st.takeTurn(ctx, length)
				spent[i] += time.Since(begin)
			}
		}
		return spent
	}
	run(o.Warmup)
	before, errs := make([]harness.Usages, len(stages)), make([]error, len(stages))
	var profiles []*profiler
	for i, st := range stages {
		st.take()
		before[i], errs[i] = st.Usages()
		profiles = append(profiles, startProfiles(ctx, o, st.Processes(), results[i]))
		defer profiles[i].finish()
	}
	for i, spent := range run(o.Duration) {
		after, err := stages[i].Usages()
		errs = append(errs, err)
		results[i].add(stages[i].take(), spent, before[i], after)
		profiles[i].snapshot(o.Duration)
	}
	return errors.Join(append(errs, ctx.Err())...)
}
