package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"

	"github.com/hawser-kv/hawser/tests/bench/harness"
)

const writers = 24

var value = bytes.Repeat([]byte("v"), 256)

func put(ctx context.Context, conn *grpc.ClientConn, key []byte) error {
	_, err := pb.NewKVClient(conn).Put(ctx, &pb.PutRequest{Key: key, Value: value})
	return err
}

// txn compares and puts a key in each of width slots, which are as far apart as possible.
func txn(ctx context.Context, conn *grpc.ClientConn, slot, width int, name string) error {
	req := &pb.TxnRequest{}
	for i := range width {
		key := keyIn(slot+i*slots/width, name)
		req.Compare = append(req.Compare, &pb.Compare{
			Key: key, Target: pb.Compare_VERSION, Result: pb.Compare_LESS, TargetUnion: &pb.Compare_Version{Version: 1 << 40}})
		req.Success = append(req.Success, harness.PutOp(key, value))
	}
	resp, err := pb.NewKVClient(conn).Txn(ctx, req)
	if err == nil && !resp.Succeeded {
		return errors.New("a compare fails that must hold")
	}
	return err
}

// A write is the nth request of a client.
type write func(ctx context.Context, conn *grpc.ClientConn, client, n int) error

func writeOneKey(ctx context.Context, conn *grpc.ClientConn, _, _ int) error {
	return put(ctx, conn, keyIn(0, "hot"))
}

// writeOwnKeys alternates between two keys, so that nearly every event has a previous value.
func writeOwnKeys(ctx context.Context, conn *grpc.ClientConn, client, n int) error {
	return put(ctx, conn, keyIn(client*11+n%2*slots/2, fmt.Sprint("writer-", client)))
}

func writeTwoRanges(ctx context.Context, conn *grpc.ClientConn, client, n int) error {
	return txn(ctx, conn, client*11+n*9, 2, fmt.Sprint("txn-", client))
}

// beside runs a task while clients write through all members, each with one request in flight.
// It returns the writes per second during the task, which begins after a warm-up.
func (c *cluster) beside(ctx context.Context, clients int, w write, task func(context.Context) error) (perSecond float64, err error) {
	var written atomic.Int64
	var finished atomic.Bool
	err = harness.Together(ctx, clients+1, func(ctx context.Context, client int) error {
		if client < clients {
			for n := 0; !finished.Load(); n++ {
				if err := w(ctx, c.conns[client%len(c.conns)], client, n); err != nil {
					return err
				}
				written.Add(1)
			}
			return nil
		}
		defer finished.Store(true)
		if err := harness.Pause(ctx, c.span/5); err != nil {
			return err
		}
		before, began := written.Load(), time.Now()
		err := task(ctx)
		perSecond = float64(written.Load()-before) / time.Since(began).Seconds()
		return err
	})
	return perSecond, err
}

func rate(w write) func(context.Context, *cluster) (figure, error) {
	return func(ctx context.Context, c *cluster) (f figure, err error) {
		f.value, err = c.beside(ctx, writers, w, func(ctx context.Context) error { return harness.Pause(ctx, c.span) })
		return f, err
	}
}
