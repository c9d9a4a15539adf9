package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
)

const writers = 24

var value = bytes.Repeat([]byte("v"), 256)

func put(ctx context.Context, conn *grpc.ClientConn, key []byte) error {
	_, err := pb.NewKVClient(conn).Put(ctx, &pb.PutRequest{Key: key, Value: value})
	return err
}

func putOp(key []byte) *pb.RequestOp {
	return &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: &pb.PutRequest{Key: key, Value: value}}}
}

// txn compares and puts a key in each of width slots, which are as far apart as possible.
func txn(ctx context.Context, conn *grpc.ClientConn, slot, width int, name string) error {
	req := &pb.TxnRequest{}
	for i := range width {
		key := keyIn(slot+i*slots/width, name)
		req.Compare = append(req.Compare, &pb.Compare{
			Key: key, Target: pb.Compare_VERSION, Result: pb.Compare_LESS, TargetUnion: &pb.Compare_Version{Version: 1 << 40}})
		req.Success = append(req.Success, putOp(key))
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

// together runs n tasks at once. The first error cancels the others and is returned.
func together(ctx context.Context, n int, task func(ctx context.Context, i int) error) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	var tasks sync.WaitGroup
	for i := range n {
		tasks.Go(func() {
			if err := task(ctx, i); err != nil {
				cancel(err)
			}
		})
	}
	tasks.Wait()
	return context.Cause(ctx)
}

func pause(ctx context.Context, d time.Duration) error {
	select {
	case <-time.After(d):
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// beside runs a task while clients write through all members, each with one request in flight.
// It returns the writes per second during the task, which begins after a warm-up.
func (c *cluster) beside(ctx context.Context, clients int, w write, task func(context.Context) error) (perSecond float64, err error) {
	var written atomic.Int64
	var finished atomic.Bool
	err = together(ctx, clients+1, func(ctx context.Context, client int) error {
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
		if err := pause(ctx, c.span/5); err != nil {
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
		f.value, err = c.beside(ctx, writers, w, func(ctx context.Context) error { return pause(ctx, c.span) })
		return f, err
	}
}
