package main

import (
	"context"
	"fmt"
	"slices"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"

	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/tests/bench/harness"
)

// result describes the last window of a run.
type result struct {
	scenario
	// Setup names the sizes and caps. Only results of one setup are compared.
	Setup                      string
	Rate, EventRate, P99Millis float64
	// Links has the use of each member's link, in percent of the cap. Cores is the CPU use of all members.
	Links []int
	Cores float64
	// Changes counts the ranges that were created, or whose replicas or leader changed.
	Ranges, Changes int
	// These cover the whole run. Elections are those of the sequencer, or of etcd's leader.
	Elections uint64
	Failures  map[string]int
	Rates     []int
}

// sample has counters since the start of a run, and the state of the cluster.
type sample struct {
	at           time.Time
	done, events int64
	sent         []uint64
	cpu          time.Duration
	term         uint64
	// places has the replicas and the leader of each range, as text.
	places    map[uint64]string
	status    *adminpb.ClusterStatusResponse
	latencies harness.Latencies
}

func (o *options) measure(ctx context.Context, s scenario) (result, error) {
	c, err := o.start(ctx, s)
	if err != nil {
		return result{}, err
	}
	defer c.stop()
	l := &load{options: o, work: works[s.Work], allClients: s.Members * o.clients, failures: map[string]int{}}
	if !l.work.capsDisk { // a disk's cap holds from the start, and puts need no earlier values
		if err := l.fill(ctx, c.Conns[0]); err != nil {
			return result{}, err
		}
		if l.work.prepared {
			if err := c.prepare(ctx, o.keys); err != nil {
				return result{}, err
			}
		}
		// The fill is many times faster than the cap allows. A watcher would get its last seconds too.
		if err := harness.Pause(ctx, o.settle); err != nil {
			return result{}, err
		}
		if err := c.capLinks(o.linkBits); err != nil {
			return result{}, err
		}
	}
	samples, err := o.drive(ctx, s, c, l)
	if err != nil {
		return result{}, err
	}
	r := o.summarize(samples[len(samples)-1-int(o.window/o.interval):])
	r.scenario, r.Failures, r.Elections = s, l.failures, samples[len(samples)-1].term-samples[0].term
	for i := 1; i < len(samples); i++ {
		r.Rates = append(r.Rates, int(o.summarize(samples[i-1:i+1]).Rate))
	}
	return r, nil
}

// drive runs the load, and prints and returns its samples.
func (o *options) drive(ctx context.Context, s scenario, c *cluster, l *load) (samples []sample, _ error) {
	defer l.tasks.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	conn := c.Conns[0]
	for member, conn := range c.Conns {
		l.attach(ctx, member, conn)
	}
	if o.compactEvery > 0 {
		l.tasks.Go(func() { l.fail(ctx, fmt.Errorf("compaction: %w", l.compact(ctx, pb.NewKVClient(conn)))) })
	}
	duration, changeAfter := o.duration, o.duration/2
	switch {
	case s.Etcd:
		duration = 2 * o.window
	case l.work.changes:
		duration += changeAfter
	}
	began := time.Now()
	for elapsed := time.Duration(0); elapsed <= duration; elapsed += o.interval {
		if err := harness.Pause(ctx, time.Until(began.Add(elapsed))); err != nil {
			return nil, err
		}
		next, err := c.sample(ctx, conn, l, s.Etcd)
		if err != nil {
			return nil, err
		}
		if samples = append(samples, next); len(samples) > 1 {
			r := o.summarize(samples[len(samples)-2:])
			fmt.Printf("%-12s %3.0f s: %3.0f/s, p99 %4.0f ms, %d failed, %.2f cores, %d ranges, %d changed, %d jobs, links %d%% %s %s\n",
				s, elapsed.Seconds(), r.Rate, r.P99Millis, l.failed(), r.Cores, r.Ranges, r.Changes, next.status.GetJobs(), r.Links,
				next.status.GetBottleneck().GetResource(), next.status.GetBottleneck().GetCause())
		}
		if !l.work.changes || elapsed < changeAfter {
			continue
		}
		l.changed.Store(true)
		for len(c.Members) < s.Members && time.Since(began) < elapsed+o.interval {
			_, added, err := c.AddMember(ctx)
			if err != nil {
				return nil, err
			}
			l.attach(ctx, len(c.Conns)-1, added)
		}
	}
	return samples, nil
}

func (c *cluster) sample(ctx context.Context, conn *grpc.ClientConn, l *load, etcd bool) (sample, error) {
	s := sample{at: time.Now(), done: l.done.Load(), events: l.events.Load(), latencies: l.latencies.Take(), places: map[uint64]string{}}
	for place := range c.places {
		sent, err := c.network.Sent(place)
		if err != nil {
			return s, err
		}
		s.sent = append(s.sent, sent)
	}
	usages, err := c.Usages()
	if err != nil {
		return s, err
	}
	s.cpu = usages.Sum().CPU
	ctx, cancel := context.WithTimeout(ctx, requestLimit)
	defer cancel()
	status, err := pb.NewMaintenanceClient(conn).Status(ctx, &pb.StatusRequest{})
	if s.term = status.GetRaftTerm(); err != nil || etcd {
		return s, err
	}
	admin := adminpb.NewAdminClient(conn)
	if s.status, err = admin.ClusterStatus(ctx, &adminpb.ClusterStatusRequest{}); err != nil {
		return s, err
	}
	list, err := admin.ListRanges(ctx, &adminpb.ListRangesRequest{})
	for _, r := range list.GetRanges() {
		s.places[r.Desc.RangeId] = fmt.Sprint(r.Desc.Replicas, r.GetLeaderNodeId())
	}
	return s, err
}

// summarize describes the time between the first and the last of some samples.
func (o *options) summarize(samples []sample) result {
	first, last := samples[0], samples[len(samples)-1]
	seconds := last.at.Sub(first.at).Seconds()
	r := result{
		Rate: float64(last.done-first.done) / seconds, EventRate: float64(last.events-first.events) / seconds,
		Cores: (last.cpu - first.cpu).Seconds() / seconds, Ranges: len(last.places),
	}
	for i := range last.sent {
		r.Links = append(r.Links, int(100*8*float64(last.sent[i]-first.sent[i])/seconds/float64(o.linkBits)))
	}
	var latencies []time.Duration
	for i, s := range samples[1:] {
		latencies = slices.Concat(latencies, s.latencies)
		for id, place := range s.places {
			if samples[i].places[id] != place {
				r.Changes++
			}
		}
	}
	r.P99Millis = harness.Sorted(latencies).Millis(0.99)
	return r
}
