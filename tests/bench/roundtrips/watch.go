package main

import (
	"context"
	"fmt"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/grpc"

	"github.com/hawser-kv/hawser/tests/bench/harness"
)

// watchWriters is enough clients for thousands of events per second despite the delay.
const watchWriters = 128

// watch is an open watch of all slots.
type watch struct {
	stream pb.Watch_WatchClient
	prevKV bool
}

func watchAll(ctx context.Context, conn *grpc.ClientConn, from int64, prevKV bool) (*watch, error) {
	stream, err := pb.NewWatchClient(conn).Watch(ctx)
	if err != nil {
		return nil, err
	}
	create := &pb.WatchCreateRequest{Key: []byte("/"), RangeEnd: []byte("0"), StartRevision: from, PrevKv: prevKV}
	if err := stream.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: create}}); err != nil {
		return nil, err
	}
	w := &watch{stream, prevKV}
	_, err = w.next() // the confirmation
	return w, err
}

// next returns the events of the next response.
func (w *watch) next() ([]*mvccpb.Event, error) {
	resp, err := w.stream.Recv()
	if err != nil {
		return nil, err
	}
	if resp.Canceled {
		return nil, fmt.Errorf("the watch was canceled: %q", resp.CancelReason)
	}
	for _, e := range resp.Events {
		if w.prevKV && e.Kv.Version > 1 && e.PrevKv == nil {
			return nil, fmt.Errorf("the event at revision %d lacks its previous value", e.Kv.ModRevision)
		}
	}
	return resp.Events, nil
}

// eventRate watches for a span, and returns the events per second. It watches the revisions from
// first to last again and again, or new events if both are 0. A watch that is slower than the
// span counts up to its next response.
func (c *cluster) eventRate(ctx context.Context, conn *grpc.ClientConn, first, last int64, prevKV bool) (float64, error) {
	events, began := 0, time.Now()
	for time.Since(began) < c.span {
		ctx, cancel := context.WithCancel(ctx)
		w, err := watchAll(ctx, conn, first, prevKV)
		if err == nil && first == 0 {
			_, err = w.next() // the clock starts once events flow
			began = time.Now()
		}
		for ended := false; err == nil && !ended; {
			var batch []*mvccpb.Event
			if batch, err = w.next(); err == nil && len(batch) > 0 {
				events += len(batch)
				ended = time.Since(began) >= c.span || last != 0 && batch[len(batch)-1].Kv.ModRevision >= last
			}
		}
		cancel()
		if err != nil {
			return 0, err
		}
	}
	return float64(events) / time.Since(began).Seconds(), nil
}

// watchLive compares the two kinds of watch on the node with the fewest replicas, under load.
func watchLive(ctx context.Context, c *cluster) (f figure, _ error) {
	conn, err := c.emptiest(ctx)
	if err != nil {
		return f, err
	}
	_, err = c.beside(ctx, watchWriters, writeOwnKeys, func(ctx context.Context) (err error) {
		if f.plain, err = c.eventRate(ctx, conn, 0, 0, false); err == nil {
			f.value, err = c.eventRate(ctx, conn, 0, 0, true)
		}
		return err
	})
	return f, err
}

// watchHistory compares them on revisions that were written while nobody watched.
func watchHistory(ctx context.Context, c *cluster) (f figure, _ error) {
	conn, err := c.emptiest(ctx)
	if err != nil {
		return f, err
	}
	mark := &pb.PutRequest{Key: keyIn(0, probeKey), Value: value}
	first, err := pb.NewKVClient(conn).Put(ctx, mark)
	if err != nil {
		return f, err
	}
	if _, err := c.beside(ctx, watchWriters, writeOwnKeys, func(ctx context.Context) error { return harness.Pause(ctx, 2*c.span) }); err != nil {
		return f, err
	}
	last, err := pb.NewKVClient(conn).Put(ctx, mark)
	if err != nil {
		return f, err
	}
	// The plain watch comes second, so that warm caches cannot flatter the ratio.
	if f.value, err = c.eventRate(ctx, conn, first.Header.Revision, last.Header.Revision, true); err == nil {
		f.plain, err = c.eventRate(ctx, conn, first.Header.Revision, last.Header.Revision, false)
	}
	return f, err
}
