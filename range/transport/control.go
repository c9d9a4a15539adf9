package transport

import (
	"context"
	"slices"
	"sync"
	"time"

	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/connectivity"

	"github.com/hawser-kv/hawser/internal/background"
)

// Control traffic has a connection of its own, so that it does not wait in the socket behind values.
// The receiver treats it like any other.

const (
	// maxControlBytes bounds the queue. What does not fit takes the main stream.
	maxControlBytes = 4 << 20
	// After an append above smallAppend, those of the control group take the main stream for heavyFor.
	// Changing streams with each append would reorder them.
	smallAppend = 8 << 10
	heavyFor    = 5 * time.Second
)

// controlLane is the queue of a peer's control stream.
type controlLane struct {
	conn *memberConn
	wake chan struct{} // of one element

	mu sync.Mutex
	// open is set while there is a stream. Otherwise all messages take the main one.
	open       bool
	waiting    []outgoing
	bytes      int
	heavyUntil time.Time
}

// offer queues a message that belongs on the control stream, and reports whether it did.
func (c *controlLane) offer(o outgoing, cfg *Config, behindLarge func(replicaKey) bool) bool {
	kind := o.m.GetType()
	if kind == raftpb.MsgApp || kind == raftpb.MsgAppResp {
		// Responses are frequent, and cost less in the frames of other groups' appends.
		if !cfg.ControlGroup(o.group) && (kind == raftpb.MsgApp || !cfg.Congested()) {
			return false
		}
	}
	behind := kind == raftpb.MsgApp && behindLarge(o.replica())
	c.mu.Lock()
	defer c.mu.Unlock()
	if kind == raftpb.MsgApp {
		now := time.Now()
		if o.size > smallAppend || behind {
			c.heavyUntil = now.Add(heavyFor)
		}
		if now.Before(c.heavyUntil) {
			return false
		}
	}
	if !c.open || c.bytes+o.size > maxControlBytes {
		return false
	}
	c.waiting = append(c.waiting, o)
	c.bytes += o.size
	return true
}

func (c *controlLane) flush() {
	c.mu.Lock()
	defer c.mu.Unlock()
	if len(c.waiting) > 0 {
		background.Wake(c.wake)
	}
}

// take empties the queue, which continues in spare, and opens or closes it.
func (c *controlLane) take(spare []outgoing, open bool) []outgoing {
	c.mu.Lock()
	defer c.mu.Unlock()
	taken := c.waiting
	c.waiting, c.bytes, c.open = spare, 0, open
	return taken
}

// sendControl keeps a control stream open until ctx ends.
func (p *peer) sendControl(ctx context.Context) {
	p.control.conn.redial() // The main stream has just shown that the node is there.
	for {
		closeSocket := p.control.conn.closer()
		if opened := p.streamControl(ctx); !opened && ctx.Err() == nil {
			closeSocket() // whoever is there has not proved to be the node
		}
		p.report(p.control.take(nil, false))
		if !background.Sleep(ctx, p.t.cfg.pauses.max) {
			return
		}
	}
}

// streamControl sends on one stream until it breaks, and reports whether the node accepted it.
func (p *peer) streamControl(ctx context.Context) (opened bool) {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	s, err := p.handshake(ctx, cancel, p.control.conn)
	if err != nil {
		return false
	}
	for taken := p.control.take(nil, true); ; taken = p.control.take(taken, true) {
		if len(taken) > 0 && p.sendFrame(s, taken) != nil {
			p.report(taken)
			return true
		}
		taken = recycled(taken)
		if !background.WaitFor(ctx, p.control.wake) {
			return true
		}
	}
}

// divert returns the options that move the calls of Config.ControlMethods from a connection to control.
// A single call stays if control is not connected. A stream would stay for good.
func (t *Transport) divert(control *memberConn) []grpc.DialOption {
	moves := func(method string, lasting bool) bool {
		return slices.Contains(t.cfg.ControlMethods, method) && (lasting || control.GetState() == connectivity.Ready)
	}
	return []grpc.DialOption{
		grpc.WithChainUnaryInterceptor(func(ctx context.Context, method string, in, out any, conn *grpc.ClientConn, invoke grpc.UnaryInvoker, opts ...grpc.CallOption) error {
			if moves(method, false) {
				return control.Invoke(ctx, method, in, out, opts...)
			}
			return invoke(ctx, method, in, out, conn, opts...)
		}),
		grpc.WithChainStreamInterceptor(func(ctx context.Context, desc *grpc.StreamDesc, conn *grpc.ClientConn, method string, open grpc.Streamer, opts ...grpc.CallOption) (grpc.ClientStream, error) {
			if moves(method, desc.ClientStreams || desc.ServerStreams) {
				return control.NewStream(ctx, desc, method, opts...)
			}
			return open(ctx, desc, conn, method, opts...)
		}),
	}
}
