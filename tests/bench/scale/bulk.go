package main

import (
	"context"
	"fmt"
	"sort"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/tests/bench/harness"
)

// bulk is the loaded data. Its keys are known, so the size of any range follows from its span,
// without relying on the server's figures.
type bulk struct{ keys, value, groups int }

// key returns the keys in order.
func (b bulk) key(i int) string { return fmt.Sprintf("%sbulk/%09d", groupPrefix(i*b.groups/b.keys), i) }

func (b bulk) bytes() int64 { return int64(b.keys) * int64(b.value) }

func (b bulk) bytesIn(d *rangepb.RangeDescriptor) int64 {
	before := func(bound []byte) int {
		return sort.Search(b.keys, func(i int) bool { return b.key(i) >= string(bound) })
	}
	end := b.keys
	if len(d.End) > 0 {
		end = before(d.End)
	}
	return int64(end-before(d.Start)) * int64(b.value)
}

// load writes the keys in order, through the node that leads the last range. That spares the
// engine most LSM compactions, and each value one hop.
func (b bulk) load(ctx context.Context, c *cluster, loaders int) error {
	var next, leader atomic.Int64
	loading, loaded := context.WithCancel(ctx)
	done := make(chan error)
	go func() {
		err := harness.Each(ctx, loaders, b.keys, func(ctx context.Context, _, i int) error {
			next.Add(1)
			put := &pb.PutRequest{Key: []byte(b.key(i)), Value: randomValue(b.value)}
			return c.poll(ctx, "loading", func(ctx context.Context) (bool, error) {
				_, err := pb.NewKVClient(c.Conns[leader.Load()]).Put(ctx, put)
				if err != nil && ctx.Err() != context.Canceled {
					say("  a put of the load failed: %v", err)
				}
				return true, err
			})
		})
		loaded()
		done <- err
	}()
	for told := time.Now(); harness.Pause(loading, time.Second) == nil; {
		list, err := c.ranges(loading)
		if err != nil {
			continue // the writers report what is wrong
		}
		if place := c.place(list.Nodes[list.Ranges[len(list.Ranges)-1].LeaderNodeId]); place >= 0 {
			leader.Store(int64(place))
		}
		if time.Since(told) > 15*time.Second {
			told = time.Now()
			say("  loaded %d MB into %d ranges", next.Load()*int64(b.value)/1e6, len(list.Ranges))
		}
	}
	return <-done
}
