// Package kube imitates the load of a large Kubernetes cluster, and checks every event of its watches.
// Its sections store Sizes.MB of pods, write at Sizes.Rate for Sizes.Time, and compact every Sizes.Period.
package kube

import (
	"cmp"
	"context"
	"fmt"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/hawser-kv/hawser/tests/bench/harness"
)

// delay is the round trip between members.
const delay = 2 * time.Millisecond

// options describe the workload.
type options struct {
	Seed        uint64
	Pods, Nodes int
	// Clients bounds the writes in flight.
	Clients                           int
	CompactEvery, ListEvery, EventTTL time.Duration
}

func newOptions(megabytes int, compactEvery time.Duration) *options {
	pods := megabytes * 1e6 / meanPodBytes
	return &options{
		Seed: 1, Pods: pods, Nodes: max(pods/50, 100), Clients: 600,
		CompactEvery: compactEvery, ListEvery: 5 * time.Second, EventTTL: time.Minute,
	}
}

// Compare measures etcd and Hawser at the fixed rate. Unless Sizes.Step is 0, it then finds the highest rate in steps of
// that length. In this order, both have had the same writes when their disk and memory are measured.
func Compare(ctx context.Context, r *harness.Run) error {
	return r.Alone(ctx, harness.Spec{Delay: delay}.Rivals(), func(c *harness.Cluster) error {
		err := withLoad(ctx, r, c, func(ctx context.Context, l *load) error {
			fixed, used, err := l.atFixedRate(ctx, r)
			if err != nil {
				return err
			}
			if r.Step > 0 {
				highest, err := l.highestRate(ctx, r)
				if err != nil {
					return err
				}
				r.Compare(c.Name, "Highest write rate", float64(highest), harness.PerSecond)
			}
			r.Compare(c.Name, "CPU per write", used.micros, harness.Micros)
			r.Compare(c.Name, "Bytes written per write", used.writtenBytes/1e3, harness.KB)
			r.Compare(c.Name, "Disk space", used.diskMB, harness.MB)
			r.Compare(c.Name, "Resident memory", used.residentMiB, harness.MiB)
			r.Compare(c.Name, "Memory without mapped files", used.anonymousMiB, harness.MiB)
			r.Compare(c.Name, "Median write latency", fixed.WriteP50Millis, harness.Millis)
			r.Compare(c.Name, "p99 of writes", fixed.WriteP99Millis, harness.Millis)
			r.Compare(c.Name, "p99 of event delivery", fixed.EventP99Millis, harness.Millis)
			r.Compare(c.Name, "Median list latency", fixed.ListP50Millis, harness.Millis)
			return nil
		})
		if err != nil {
			return err
		}
		if r.Step > 0 { // The search has left each system another amount of history.
			if err := compactAll(ctx, c); err != nil {
				return fmt.Errorf("compacting before the restart: %w", err)
			}
		}
		took, err := restart(ctx, c)
		r.Compare(c.Name, "Restart of a member", took.Seconds()*1000, harness.Millis)
		return err
	})
}

func compactAll(ctx context.Context, c *harness.Cluster) error {
	revision, err := harness.Revision(ctx, c.Conns[0])
	if err == nil {
		_, err = pb.NewKVClient(c.Conns[0]).Compact(ctx, &pb.CompactionRequest{Revision: revision, Physical: true})
	}
	return err
}

// ThreeMembers is the base of SixMembers.
const ThreeMembers = "Three members"

// SixMembers measures the fixed rate on three members of Hawser and on six, with ranges that are small enough to spread.
func SixMembers(ctx context.Context, r *harness.Run) error {
	three := harness.Spec{Name: ThreeMembers, Delay: delay, HawserFlags: []string{"--replicas", "3"}}
	six := three.Named("Six members")
	six.Members = 6
	return r.Alone(ctx, []harness.Spec{three, six}, func(c *harness.Cluster) error {
		// 300 MB get ranges of 16 MiB.
		if err := limitRanges(ctx, c, uint64(r.MB)*16<<20/300); err != nil {
			return err
		}
		return withLoad(ctx, r, c, func(ctx context.Context, l *load) error {
			fixed, used, err := l.atFixedRate(ctx, r)
			r.Compare(c.Name, "The busiest node's CPU per write", used.busiestMicros, harness.Micros)
			r.Compare(c.Name, "CPU per write", used.micros, harness.Micros)
			r.Compare(c.Name, "p99 of writes", fixed.WriteP99Millis, harness.Millis)
			r.Compare(c.Name, "Median list latency", fixed.ListP50Millis, harness.Millis)
			return err
		})
	})
}

// withLoad fills a cluster, waits until Hawser's planner has been idle for Sizes.Settle, and calls work while the apiservers watch.
func withLoad(ctx context.Context, r *harness.Run, c *harness.Cluster, work func(context.Context, *load) error) error {
	ctx, abort := context.WithCancelCause(ctx)
	defer abort(nil)
	o := newOptions(r.MB, r.Period)
	objects, begin := newPopulation(newShapes(o.Seed), o.Pods, o.Nodes), time.Now()
	stored, err := fill(ctx, c.Conns, objects, o.Seed)
	if err != nil {
		return err
	}
	harness.Say("%s has stored %d MB in %.0f s", c.Name, stored/1e6, time.Since(begin).Seconds())
	if c.Name != harness.Etcd {
		if err := settle(ctx, c, r.Settle); err != nil {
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
	err = work(ctx, l)
	return cmp.Or(context.Cause(ctx), err)
}

// atFixedRate warms up, and measures. It notes whatever qualifies the figures.
func (l *load) atFixedRate(ctx context.Context, r *harness.Run) (step, cost, error) {
	// Only the third compaction removes a whole period of history.
	warmUp, err := l.run(ctx, r.Rate, 2*r.Period, patience)
	if err != nil {
		return step{}, cost{}, err
	}
	m := startMeter(l.cluster)
	var fixed step
	sampling(m.sample, func() { fixed, err = l.run(ctx, r.Rate, r.Time, patience) })
	if err != nil {
		return step{}, cost{}, err
	}
	used, err := m.finish(fixed.Writes)
	if !fixed.Sustained {
		r.Note("The fixed rate was not sustained in some round of the column %q, so the costs are not comparable.", l.cluster.Name)
	}
	if warmUp.Errors+fixed.Errors > 0 {
		r.Note("Some calls failed at the fixed rate in the column %q.", l.cluster.Name)
	}
	if used.readBytes >= 1000 {
		r.Note("The servers had to read some data from disk because it was not in the page cache, so the latencies and the CPU may be too high.")
	}
	return fixed, used, err
}

// highestRate searches from four times the fixed rate.
func (l *load) highestRate(ctx context.Context, r *harness.Run) (int, error) {
	l.keepHistory = true // A compaction in each short step would weigh far more than in Kubernetes.
	try := func(rate int) (bool, error) {
		// With this backlog, 2% of the step's writes are too late already.
		s, err := l.run(ctx, rate, r.Step, sustainedP99+r.Step/50)
		if err != nil {
			return false, fmt.Errorf("at %d writes a second: %w", rate, err)
		}
		harness.Say("%v", s)
		return s.Sustained, nil
	}
	first := 4 * r.Rate
	sustained, err := try(first)
	if err != nil {
		return 0, err
	}
	return search(first, sustained, recovering(first, sustained, try))
}
