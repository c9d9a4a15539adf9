// Command leases gives a cluster of Hawser many leases and prints what its clients notice:
// when the node of the sequencer is killed, and when very many leases expire at once.
package main

import (
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/hawser-kv/hawser/tests/bench/harness"
	"github.com/hawser-kv/hawser/tests/support/processes"
)

type options struct {
	hawser, dir             string
	members, leases, expire int
	ranges, clients         int
	making                  time.Duration
	cutLater                bool
}

func main() {
	var o options
	flag.StringVar(&o.hawser, "hawser", filepath.Join("bin", "hawser"), "binary of hawser")
	flag.StringVar(&o.dir, "dir", filepath.Join("bin", "bench"), "directory for the data, on a disk; what is made there is removed")
	flag.IntVar(&o.members, "members", 3, "nodes of the cluster")
	flag.IntVar(&o.leases, "leases", 1_000_000, "leases that live while the sequencer's node is killed; 0: it is not")
	flag.IntVar(&o.expire, "expire", 100_000, "leases with a key each that expire at once; 0: none")
	flag.IntVar(&o.ranges, "ranges", 100, "ranges that these keys are in")
	flag.BoolVar(&o.cutLater, "cut-later", false, "cut the ranges when the keys are there: the sequencer knows less of where each lease is used")
	flag.DurationVar(&o.making, "making", 0, "how long it may take to make them; 0: 500 are made a second")
	flag.IntVar(&o.clients, "clients", 512, "requests under way while leases are granted")
	flag.Parse()
	harness.Main("leases", func(ctx context.Context, _ []string) error { return run(ctx, o) })
}

func run(ctx context.Context, o options) error {
	binary, err := harness.Binary("hawser", o.hawser)
	if err != nil {
		return err
	}
	c, err := harness.Start(ctx, processes.Options{Binary: binary, Dir: o.dir, Members: o.members})
	if err != nil {
		return err
	}
	defer c.Stop()
	b := &bench{o: o, cluster: c, conns: c.Conns}
	if o.expire > 0 {
		if err := b.expire(ctx); err != nil {
			return fmt.Errorf("expire: %w", err)
		}
	}
	if o.leases > 0 {
		if err := b.failOver(ctx); err != nil {
			return fmt.Errorf("fail-over: %w", err)
		}
	}
	return c.Ended()
}

type bench struct {
	o       options
	cluster *harness.Cluster
	conns   []*grpc.ClientConn
}

// each does something n times, with many clients over all nodes.
func (b *bench) each(ctx context.Context, n int, do func(ctx context.Context, conn *grpc.ClientConn, i int) error) error {
	return harness.Each(ctx, b.o.clients, n, func(ctx context.Context, c, i int) error {
		err := do(ctx, b.conns[c%len(b.conns)], i)
		for again := 0; again < 3 && status.Code(err) == codes.Unavailable; again++ { // the machine may have stalled
			err = do(ctx, b.conns[c%len(b.conns)], i)
		}
		return err
	})
}

// sequencer is the number of the member that is the sequencer's.
func (b *bench) sequencer(ctx context.Context) (int, error) {
	for i, conn := range b.conns {
		s, err := pb.NewMaintenanceClient(conn).Status(ctx, &pb.StatusRequest{})
		if err != nil {
			return 0, err
		}
		if s.Leader == s.Header.MemberId {
			return i, nil
		}
	}
	return 0, fmt.Errorf("no member leads")
}

// failOver kills the sequencer's node while there are very many leases.
func (b *bench) failOver(ctx context.Context) error {
	began := time.Now()
	if err := b.each(ctx, b.o.leases, func(ctx context.Context, conn *grpc.ClientConn, i int) error {
		return grant(ctx, conn, int64(i+1), 3600)
	}); err != nil {
		return err
	}
	fmt.Printf("%d leases granted in %v\n", b.o.leases, time.Since(began).Round(time.Millisecond))
	used, err := b.cluster.Usages()
	if err != nil {
		return err
	}
	for i, u := range used {
		fmt.Printf("  %s has %d kB\n", b.cluster.Members[i].Name, u.ResidentBytes>>10)
	}
	leads, err := b.sequencer(ctx)
	if err != nil {
		return err
	}
	other := b.conns[(leads+1)%len(b.conns)]
	killed := time.Now()
	b.cluster.Members[leads].Kill()
	var put, granted time.Duration
	for put == 0 || granted == 0 {
		if time.Since(killed) > time.Minute {
			return fmt.Errorf("after a minute: put %v, grant %v", put, granted)
		}
		ctx, cancel := context.WithTimeout(ctx, time.Second)
		if _, err := pb.NewKVClient(other).Put(ctx, &pb.PutRequest{Key: []byte("leased"), Lease: 1}); err == nil && put == 0 {
			put = time.Since(killed)
		}
		if _, err := pb.NewLeaseClient(other).LeaseGrant(ctx, &pb.LeaseGrantRequest{TTL: 60}); err == nil && granted == 0 {
			granted = time.Since(killed)
		}
		cancel()
	}
	fmt.Printf("the sequencer's node was killed: a put with a lease was done after %v, a lease granted after %v\n", put.Round(time.Millisecond), granted.Round(time.Millisecond))
	return nil
}

// grant grants a lease. It may have been granted before, without an answer.
func grant(ctx context.Context, conn *grpc.ClientConn, id, ttl int64) error {
	_, err := pb.NewLeaseClient(conn).LeaseGrant(ctx, &pb.LeaseGrantRequest{ID: id, TTL: ttl})
	if errors.Is(rpctypes.Error(err), rpctypes.ErrLeaseExist) {
		return nil
	}
	return err
}

func leasedKey(i int) []byte { return fmt.Appendf(nil, "leased/%06d", i) }

// cut makes the ranges.
func (b *bench) cut(ctx context.Context) error {
	var keys [][]byte
	for i := 1; i < b.o.ranges; i++ {
		keys = append(keys, leasedKey(i*b.o.expire/b.o.ranges))
	}
	return b.cluster.Split(ctx, keys)
}

// expire has leases with a key each, over many ranges, expire at once, while others put.
func (b *bench) expire(ctx context.Context) error {
	if !b.o.cutLater {
		if err := b.cut(ctx); err != nil {
			return err
		}
	}
	began := time.Now()
	making := cmp.Or(b.o.making, time.Duration(b.o.expire/500)*time.Second)
	at := began.Add(making + puttingAlone + 5*time.Second)
	if err := b.each(ctx, b.o.expire, func(ctx context.Context, conn *grpc.ClientConn, i int) error {
		id := int64(1_000_000_000 + i)
		if err := grant(ctx, conn, id, int64(time.Until(at).Seconds())); err != nil {
			return err
		}
		_, err := pb.NewKVClient(conn).Put(ctx, &pb.PutRequest{Key: leasedKey(i), Lease: id})
		return err
	}); err != nil {
		return err
	}
	fmt.Printf("%d leases with a key each in %d ranges, made in %v\n", b.o.expire, b.o.ranges, time.Since(began).Round(time.Millisecond))
	if b.o.cutLater {
		if err := b.cut(ctx); err != nil {
			return err
		}
	}
	wait := time.Until(at) - puttingAlone - 2*time.Second
	if wait < 0 {
		return fmt.Errorf("they expire too early: -making must be longer")
	}
	if err := harness.Pause(ctx, wait); err != nil {
		return err
	}
	fmt.Println("others put, and are measured from here on")
	before := b.cpu()
	alone := b.puts(ctx, puttingAlone, func() bool { return false })
	if alone == 0 {
		return errors.Join(errors.New("no put succeeded"), ctx.Err())
	}
	each := (b.cpu() - before) / time.Duration(alone*puttingAlone.Seconds())
	if err := harness.Pause(ctx, time.Until(at)); err != nil {
		return err
	}
	left := int64(b.o.expire)
	expiring := time.Now()
	before = b.cpu()
	beside := b.puts(ctx, 5*time.Minute, func() bool {
		resp, err := pb.NewKVClient(b.conns[0]).Range(ctx, &pb.RangeRequest{Key: leasedKey(0), RangeEnd: []byte("leased0"), CountOnly: true})
		if err == nil {
			left = resp.Count
		}
		return left == 0
	})
	took := time.Since(expiring)
	fmt.Printf("expired at once: %d keys are left after %v, %.2f times what as many puts take; others put %.0f a second meanwhile, %.0f before: %.2f\n",
		left, took.Round(time.Millisecond), took.Seconds()*alone/float64(b.o.expire), beside, alone, beside/alone)
	of := b.cpu() - before - each*time.Duration(beside*took.Seconds())
	fmt.Printf("CPU of the nodes: %v a put, %v a lease that expires\n", each, of/time.Duration(b.o.expire))
	return nil
}

// puttingAlone is how long others put before the leases expire.
const puttingAlone = 10 * time.Second

// cpu is what the nodes have used so far.
func (b *bench) cpu() time.Duration {
	used, _ := b.cluster.Usages() // run reports a node that has ended
	return used.Sum().CPU
}

// puts has 64 clients put for a time, or until done says so, and returns how many a second.
func (b *bench) puts(ctx context.Context, takes time.Duration, done func() bool) float64 {
	ctx, cancel := context.WithTimeout(ctx, takes)
	defer cancel()
	var n atomic.Int64
	var all sync.WaitGroup
	began := time.Now()
	for c := range 64 {
		all.Go(func() {
			kv := pb.NewKVClient(b.conns[c%len(b.conns)])
			for ctx.Err() == nil {
				if _, err := kv.Put(ctx, &pb.PutRequest{Key: fmt.Appendf(nil, "other/%02d", c), Value: make([]byte, 256)}); err == nil {
					n.Add(1)
				}
			}
		})
	}
	for harness.Pause(ctx, 100*time.Millisecond) == nil {
		if done() {
			cancel()
		}
	}
	all.Wait()
	return float64(n.Load()) / time.Since(began).Seconds()
}
