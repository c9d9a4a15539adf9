package remote

import (
	"context"
	"errors"
	"sync"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/internal/capacity/batching"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// grpcPeer is a Peer over gRPC. It looks the connection up for each call, so it follows a
// member whose address changes.
type grpcPeer struct {
	conn func() (grpc.ClientConnInterface, error)
	// spawn starts a goroutine, or returns false if the proxy is closed.
	spawn   func(func()) bool
	ctx     context.Context
	close   context.CancelFunc
	pacer   *batching.Pacer
	writes  *callStream[rangepb.WriteRequest, rangepb.WriteResponse]
	latches *callStream[rangepb.NumberedLatch, rangepb.LatchResponse]
}

// dialGRPC is the default of Config.Dial.
func (r *Ranges) dialGRPC(node uint64) Peer {
	p := &grpcPeer{conn: func() (grpc.ClientConnInterface, error) { return r.cfg.Conn(node) }, spawn: r.spawn, pacer: r.cfg.Pacer}
	p.ctx, p.close = context.WithCancel(r.ctx)
	p.writes = newCallStream(p, rangepb.Ranges_Writes_FullMethodName, packWrites, (*rangepb.WritesResponse).GetAnswers)
	p.latches = newCallStream(p, rangepb.Latching_Latches_FullMethodName, packLatches, (*rangepb.LatchesResponse).GetAnswers)
	return p
}

// Close implements Peer.
func (p *grpcPeer) Close() { p.close() }

// Write implements Peer.
func (p *grpcPeer) Write(m *rangepb.WriteRequest, done func(*rangepb.WriteResponse, error)) PendingWrite {
	return p.writes.add(m, writeBytes(m), done)
}

// Call implements Peer. Each call has its own goroutine.
func (p *grpcPeer) Call(method string, in, out proto.Message, done func(error)) (cancel func()) {
	ctx, cancel := context.WithCancel(p.ctx)
	if !p.spawn(func() {
		conn, err := p.conn()
		if err != nil {
			err = errors.Join(ErrNotSent, err)
		} else {
			err = conn.Invoke(ctx, method, in, out)
		}
		cancel()
		done(err)
	}) {
		cancel()
		done(errors.Join(ErrNotSent, errClosed))
	}
	return cancel
}

// Invoke implements Peer.
func (p *grpcPeer) Invoke(ctx context.Context, method string, in, out proto.Message) error {
	conn, err := p.conn()
	if err != nil {
		return status.Error(codes.Unavailable, err.Error())
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(p.ctx, cancel)()
	return conn.Invoke(ctx, method, in, out)
}

// Feeds implements Peer. Once the proxy is closed, h is not called.
func (p *grpcPeer) Feeds(h FeedHandler) (kick func()) {
	kicked := make(chan struct{}, 1)
	p.spawn(func() { h.Ended(p.runFeeds(h, kicked)) })
	return func() { background.Wake(kicked) }
}

// runFeeds runs a stream of feeds until it breaks.
func (p *grpcPeer) runFeeds(h FeedHandler, kicked <-chan struct{}) error {
	conn, err := p.conn()
	if err != nil {
		return err
	}
	var sender sync.WaitGroup
	defer sender.Wait()
	ctx, cancel := context.WithCancel(p.ctx)
	defer cancel()
	stream, err := rangepb.NewRangesClient(conn).Feeds(ctx)
	if err != nil {
		return err
	}
	sender.Go(func() {
		// Recv need not fail after Send has: gRPC opens a stream again that no server has seen.
		defer cancel()
		for {
			for _, m := range h.Requests() {
				if stream.Send(m) != nil {
					return
				}
			}
			select {
			case <-kicked:
			case <-ctx.Done():
				return
			}
		}
	})
	for {
		m, err := stream.Recv()
		if err != nil {
			return err
		}
		h.Receive(m)
	}
}
