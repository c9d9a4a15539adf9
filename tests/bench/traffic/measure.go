package main

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"strconv"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/tests/bench/harness"
	"github.com/hawser-kv/hawser/tests/support/processes"
)

const (
	replicas      = 3
	rangesPerNode = 4
	valueBytes    = 2000
	// keysPerRange gives the planner something to balance.
	keysPerRange = 32
	// A range is quiesced after 30 s without a write. Writes are at most two spans apart.
	quiescedAfter = 35 * time.Second
	maxSpan       = 10 * time.Second
	// Leaders move once the same nodes have answered for 30 s.
	leadersPlacedAfter = 50 * time.Second
	setupLimit         = 5 * time.Minute
)

// usage is what one member has used in a second, or for a call.
type usage struct {
	harness.Volume
	cpuMillis float64
	// calls are those of the whole cluster. They fall short of the rate, since reading the counters takes time.
	calls float64
}

func packetsOf(u usage) float64 { return u.Packets }
func bytesOf(u usage) float64   { return u.Bytes }
func cpuOf(u usage) float64     { return u.cpuMillis }

// bench is a running cluster. etcd gets the same keys as Hawser, and has no ranges.
type bench struct {
	options
	*harness.Cluster
	ranges int
}

// call is the ith request of a load.
type call func(ctx context.Context, i int) error

// measure starts a cluster, and takes all its figures.
func (o options) measure(ctx context.Context, system string, members int) (column, error) {
	c := column{name: fmt.Sprintf("%s, %d", system, members)}
	binary, err := harness.Binary(system, o.hawser)
	if err != nil {
		return c, err
	}
	opt := processes.Options{Binary: binary, Dir: o.dir, Members: members}
	if system == "hawser" {
		opt.Flags = []string{"--replicas", strconv.Itoa(replicas)}
	}
	cluster, err := harness.Start(ctx, opt)
	if err != nil {
		return c, err
	}
	defer cluster.Stop()
	b := bench{o, cluster, rangesPerNode * members}
	if err := b.prepare(ctx, system == "hawser"); err != nil {
		return c, err
	}
	idle, err := b.window(ctx, nil)
	if err != nil {
		return c, err
	}
	c.add("Idle, active ranges: packets per second", idle, packetsOf)
	for _, load := range []struct {
		name string
		call call
	}{{"Put", b.put}, {"Get", b.get}, {"Transaction of two puts", b.transact}, {"Lease grant and small put", b.putLeased}} {
		used, err := b.window(ctx, load.call)
		if err != nil {
			return c, fmt.Errorf("%s: %w", load.name, err)
		}
		for i, u := range used {
			used[i].Volume = harness.Volume{Packets: (u.Packets - idle[i].Packets) / u.calls, Bytes: (u.Bytes - idle[i].Bytes) / u.calls}
			used[i].cpuMillis = (u.cpuMillis - idle[i].cpuMillis) / u.calls
		}
		c.add(load.name+": packets", used, packetsOf)
		c.add(load.name+": bytes", used, bytesOf)
		c.add(load.name+": CPU µs", used, func(u usage) float64 { return 1000 * u.cpuMillis })
	}
	if system == "hawser" {
		if err := harness.Pause(ctx, quiescedAfter); err != nil {
			return c, err
		}
	}
	if idle, err = b.window(ctx, nil); err != nil {
		return c, err
	}
	c.add("Idle, quiesced ranges: packets per second", idle, packetsOf)
	c.add("Idle, quiesced ranges: CPU ms per second", idle, cpuOf)
	return c, nil
}

// prepare fills the ranges and spreads them. It ends with writes, so that all ranges are active.
func (b bench) prepare(ctx context.Context, hasRanges bool) error {
	ctx, cancel := context.WithTimeout(ctx, setupLimit)
	defer cancel()
	if hasRanges {
		var boundaries [][]byte
		for i := 1; i < b.ranges; i++ {
			boundaries = append(boundaries, b.key(i))
		}
		if err := b.AwaitVersion(ctx); err != nil {
			return err
		}
		if err := b.Split(ctx, boundaries); err != nil {
			return err
		}
	}
	puts := func(n int) error {
		return harness.Each(ctx, 16, n, func(ctx context.Context, _, i int) error { return b.put(ctx, i) })
	}
	if err := puts(b.ranges * keysPerRange); err != nil {
		return err
	}
	if hasRanges {
		if err := b.rebalance(ctx); err != nil {
			return fmt.Errorf("rebalance: %w", err)
		}
		// Only active ranges have leaders that can be placed.
		for range leadersPlacedAfter / maxSpan {
			if err := errors.Join(puts(b.ranges), harness.Pause(ctx, maxSpan)); err != nil {
				return err
			}
		}
	}
	if err := puts(b.ranges * len(b.Members)); err != nil {
		return err
	}
	return harness.Pause(ctx, time.Second)
}

// rebalance spreads the replicas, and says how many each node has.
func (b bench) rebalance(ctx context.Context) error {
	// The nodes report the sizes of their replicas once a second.
	if err := harness.Pause(ctx, 3*time.Second); err != nil {
		return err
	}
	for poll := false; ; poll = true {
		job, err := b.Admin().Rebalance(ctx, &adminpb.RebalanceRequest{Poll: poll})
		if err != nil {
			return err
		}
		if job.State != adminpb.JobProgress_STATE_RUNNING {
			break
		}
		if err := harness.Pause(ctx, time.Second); err != nil {
			return err
		}
	}
	st, err := b.Admin().ClusterStatus(ctx, &adminpb.ClusterStatusRequest{})
	if err != nil {
		return err
	}
	var held []uint64
	for _, n := range st.Nodes {
		held = append(held, n.Replicas)
	}
	fmt.Fprintf(os.Stderr, "replicas on each node: %v\n", held)
	return nil
}

// window returns what each member uses per second, with calls at the rate. do may be nil.
func (b bench) window(ctx context.Context, do call) ([]usage, error) {
	before, err := harness.ReadSockets(ctx, b.Members)
	if err != nil {
		return nil, err
	}
	began := time.Now()
	cpuBefore, err := b.Usages()
	if err != nil {
		return nil, err
	}
	var made atomic.Int64
	calls, fail := context.WithCancelCause(ctx)
	defer fail(nil)
	span, cancel := context.WithTimeout(calls, b.span)
	defer cancel()
	if do != nil {
		harness.AtRate(span, b.rate, func(i int, _ time.Time) {
			made.Add(1)
			if err := do(calls, i); err != nil {
				fail(err)
			}
		})
	}
	<-span.Done()
	if err := context.Cause(calls); err != nil {
		return nil, err
	}
	after, err := harness.ReadSockets(ctx, b.Members)
	if err != nil {
		return nil, err
	}
	seconds, byPid := time.Since(began).Seconds(), after.Since(before)
	cpu, err := b.Usages()
	used := make([]usage, len(b.Members))
	for i, m := range b.Members {
		v := byPid[m.Pid()]
		used[i] = usage{harness.Volume{Packets: v.Packets / seconds, Bytes: v.Bytes / seconds}, 1000 * (cpu[i].CPU - cpuBefore[i].CPU).Seconds() / seconds, float64(made.Load()) / seconds}
	}
	return used, err
}

// key returns the ith key. Consecutive keys are in consecutive ranges, and the first ones are their boundaries.
func (b bench) key(i int) []byte {
	return fmt.Appendf(nil, "%05d/%02d", i%b.ranges, i/b.ranges%keysPerRange)
}

// member returns the server of the ith call. Over time, each member is used for each range.
func (b bench) member(i int) int { return (i + i/b.ranges) % len(b.Conns) }

func (b bench) kv(i int) pb.KVClient { return pb.NewKVClient(b.Conns[b.member(i)]) }

// value does not compress.
func value() []byte {
	v := make([]byte, valueBytes)
	rand.Read(v)
	return v
}

func (b bench) put(ctx context.Context, i int) error {
	_, err := b.kv(i).Put(ctx, &pb.PutRequest{Key: b.key(i), Value: value()})
	return err
}

func (b bench) get(ctx context.Context, i int) error {
	_, err := b.kv(i).Range(ctx, &pb.RangeRequest{Key: b.key(i)})
	return err
}

func (b bench) transact(ctx context.Context, i int) error {
	_, err := b.kv(i).Txn(ctx, &pb.TxnRequest{Success: []*pb.RequestOp{harness.PutOp(b.key(i), value()), harness.PutOp(b.key(i+b.ranges/2), value())}})
	return err
}

func (b bench) putLeased(ctx context.Context, i int) error {
	lease, err := pb.NewLeaseClient(b.Conns[b.member(i)]).LeaseGrant(ctx, &pb.LeaseGrantRequest{TTL: 3600})
	if err == nil {
		_, err = b.kv(i).Put(ctx, &pb.PutRequest{Key: append(b.key(i), "/leased"...), Value: []byte("v"), Lease: lease.ID})
	}
	return err
}
