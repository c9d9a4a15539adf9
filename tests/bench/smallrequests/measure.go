package main

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"google.golang.org/grpc"

	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/tests/bench/harness"
)

// trial is one cluster under one load.
type trial struct {
	*options
	cluster  *cluster
	load     *load
	rationer *rationer
	// attach starts the clients of a new member. Like the others, they outlast the measurement.
	attach func(*grpc.ClientConn)
}

// compare runs a work on all layouts at the same time.
func (o *options) compare(ctx context.Context, layouts []layout, w work, clients int) ([]result, error) {
	r := &rationer{share: o.share}
	var trials []*trial
	for _, l := range layouts {
		c, err := o.start(ctx, l)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", l.name, err)
		}
		defer c.stop()
		t := &trial{options: o, cluster: c, rationer: r, load: &load{work: w, keys: o.keys, clientsEach: clients, failures: map[string]int{}}}
		if err := t.load.fill(ctx, c.Conns[0]); err != nil {
			return nil, fmt.Errorf("filling %s: %w", l.name, err)
		}
		if l.ranges > 1 {
			if err := c.Rebalance(ctx); err != nil {
				return nil, fmt.Errorf("rebalancing %s: %w", l.name, err)
			}
		}
		trials = append(trials, t)
	}
	for _, t := range trials {
		for _, m := range t.cluster.servers() {
			if err := r.add(m); err != nil {
				return nil, err
			}
		}
	}
	var rationing sync.WaitGroup
	defer rationing.Wait()
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	rationing.Go(func() { cancel(r.run(ctx)) })
	// Each load goes on until all are measured, so that none has the machine to itself.
	for _, t := range trials {
		t.attach = func(conn *grpc.ClientConn) { t.load.attach(ctx, conn) }
		t.load.begin(ctx, t.cluster.entries)
	}
	results := make([]result, len(trials))
	err := harness.Together(ctx, len(trials), func(ctx context.Context, i int) (err error) {
		if results[i], err = trials[i].measure(ctx); err != nil {
			return fmt.Errorf("%s: %w", layouts[i].name, errors.Join(err, trials[i].cluster.Ended()))
		}
		return nil
	})
	cancel(nil)
	for _, t := range trials {
		t.load.tasks.Wait()
	}
	return results, err
}

// measure follows a load that has just begun to the end of the run.
func (t *trial) measure(ctx context.Context) (result, error) {
	r := result{Cluster: t.cluster.name, Work: t.load.name, Clients: t.load.clientsEach}
	began := time.Now()
	var rates []float64
	err := harness.Together(ctx, 2, func(ctx context.Context, task int) (err error) {
		if task == 0 {
			rates, err = t.sampleRates(ctx, began)
			return err
		}
		if err := t.grow(ctx, began.Add(t.duration/3)); err != nil {
			return err
		}
		return t.measureWindow(ctx, began.Add(t.duration), &r)
	})
	r.Rates, r.Failures = rates, t.load.failed()
	r.EndedStreams, r.RunEventShare = t.load.endedStreams.Load(), t.load.eventShare(float64(t.load.events.Load()), float64(t.load.done.Load()))
	return r, err
}

// sampleRates prints and returns the rate of each interval.
func (t *trial) sampleRates(ctx context.Context, began time.Time) (rates []float64, _ error) {
	var lookups sync.WaitGroup
	defer lookups.Wait()
	before := int64(0)
	for elapsed := t.interval; elapsed <= t.duration; elapsed += t.interval {
		if err := harness.Pause(ctx, time.Until(began.Add(elapsed))); err != nil {
			return nil, err
		}
		done := t.load.done.Load()
		rate := float64(done-before) / t.interval.Seconds()
		rates, before = append(rates, rate), done
		lookups.Go(func() {
			fmt.Printf("%-20s %3.0f s: %5.0f/s%s\n", t.cluster.name, elapsed.Seconds(), rate, t.describe(ctx))
		})
	}
	return rates, nil
}

// describe says what Hawser's status shows.
func (t *trial) describe(ctx context.Context) string {
	if t.cluster.binary == etcd {
		return ""
	}
	ctx, cancel := context.WithTimeout(ctx, requestLimit)
	defer cancel()
	status, err := adminpb.NewAdminClient(t.cluster.entries[0]).ClusterStatus(ctx, &adminpb.ClusterStatusRequest{})
	if err != nil {
		return ", no status: " + err.Error()
	}
	b := status.GetBottleneck()
	return fmt.Sprintf(", %d ranges, %d jobs %s %s", status.GetRanges(), status.GetJobs(), b.GetResource(), b.GetCause())
}

// grow adds the missing members from a time on, each with its clients.
func (t *trial) grow(ctx context.Context, from time.Time) error {
	if !t.cluster.grown {
		return nil
	}
	if err := harness.Pause(ctx, time.Until(from)); err != nil {
		return err
	}
	for len(t.cluster.Members) < t.cluster.members {
		m, conn, err := t.cluster.AddMember(ctx)
		if err != nil {
			return err
		}
		if err := t.rationer.add(m); err != nil {
			return err
		}
		t.attach(conn)
	}
	return nil
}

// measureWindow fills in the figures of the window that ends at a given time.
func (t *trial) measureWindow(ctx context.Context, end time.Time, r *result) error {
	if time.Until(end) < t.window/2 {
		return errors.New("the members were added too late; raise -duration")
	}
	if err := harness.Pause(ctx, time.Until(end.Add(-t.window))); err != nil {
		return err
	}
	servers := t.cluster.servers()
	began, done, events := time.Now(), t.load.done.Load(), t.load.events.Load()
	t.load.latencies.Take()
	first, err := countsOf(ctx, servers)
	if err != nil {
		return err
	}
	if err := t.profileUntil(ctx, end); err != nil {
		return err
	}
	seconds := time.Since(began).Seconds()
	requests := float64(t.load.done.Load() - done)
	if requests == 0 {
		return fmt.Errorf("no request succeeded: %v", t.load.failed())
	}
	r.Rate, r.EventRate = requests/seconds, float64(t.load.events.Load()-events)/seconds
	r.EventShare = t.load.eventShare(r.EventRate, r.Rate)
	r.P99Millis = t.load.latencies.Take().Millis(0.99)
	last, err := countsOf(ctx, servers)
	if err != nil {
		return err
	}
	for i := range servers {
		spent := last[i].plus(-1, first[i])
		r.PerRequest = r.PerRequest.plus(1/requests, spent)
		r.CPUPercents = append(r.CPUPercents, int(100*spent.CPUMicros/1e6/seconds/t.share))
	}
	slices.Sort(r.CPUPercents)
	return nil
}

// profileUntil waits until a time, and saves the servers' CPU profiles if they were asked for.
func (t *trial) profileUntil(ctx context.Context, end time.Time) error {
	if t.profiles == "" {
		return harness.Pause(ctx, time.Until(end))
	}
	servers, d := t.cluster.servers(), time.Until(end)
	return harness.Together(ctx, len(servers), func(ctx context.Context, i int) error {
		file := filepath.Join(t.profiles, fmt.Sprintf("%s-%s-%s.prof", t.load.name, t.cluster.name, servers[i].Name))
		return harness.SaveProfile(ctx, servers[i], fmt.Sprintf("profile?seconds=%.0f", d.Seconds()), d, file)
	})
}
