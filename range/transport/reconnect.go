package transport

import (
	"cmp"
	"context"
	"fmt"
	"strings"
	"sync"
	"time"

	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/connectivity"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/internal/expbackoff"
)

// This file keeps a peer's stream open: it greets the node, notices a break, and retries with a back-off.

// run sends until the peer is stopped.
func (p *peer) run() {
	defer func() {
		_ = p.conn.Close() // nothing is on them any more
		_ = p.snapshots.Close()
		_ = p.control.conn.Close()
		p.dropQueued()
	}()
	pause := p.t.cfg.pauses.min
	for p.ctx.Err() == nil {
		began, closeSocket := time.Now(), p.conn.closer()
		err := p.stream()
		if p.ctx.Err() != nil {
			return
		}
		if !p.up.Load() { // whoever is there has not proved to be the node
			closeSocket()
		}
		p.down(err)
		p.dropQueued()
		if time.Since(began) > p.t.cfg.pauses.max {
			pause = p.t.cfg.pauses.min // it was there for a while
		}
		p.backOff(pause)
		// What came meanwhile would be old when the node is there again.
		p.dropQueued()
		pause = expbackoff.NextPause(pause, p.t.cfg.pauses.min, p.t.cfg.pauses.max)
	}
}

// backOff waits before the next stream. If the node calls meanwhile, it only waits for a new connection,
// because a node that has restarted is not ready before it hears from here. That happens once in
// the longest pause at most, or two nodes whose streams break at once would drive each other.
func (p *peer) backOff(pause time.Duration) {
	ctx, cancel := context.WithTimeout(p.ctx, pause)
	defer cancel()
	called := p.called
	if time.Since(p.hurried) < p.t.cfg.pauses.max {
		called = nil
	}
	select {
	case <-ctx.Done():
	case <-called:
		p.hurried = time.Now()
		p.conn.redial()
		p.conn.WaitForStateChange(ctx, connectivity.TransientFailure)
	}
}

// heardFrom takes the news that the node has opened a stream to this one.
func (p *peer) heardFrom() {
	if !p.up.Load() {
		background.Wake(p.called)
	}
}

// stream opens a stream and sends on it until it breaks.
func (p *peer) stream() error {
	ctx, cancel := context.WithCancelCause(p.ctx)
	defer cancel(nil)
	s, err := p.handshake(ctx, cancel, p.conn)
	if err != nil {
		return err
	}
	p.arrived()
	var others sync.WaitGroup
	others.Go(func() { p.sendBulk(ctx) })
	others.Go(func() { p.sendControl(ctx) })
	defer func() {
		cancel(nil)
		others.Wait()
	}()
	for taken := []outgoing(nil); background.WaitFor(ctx, p.wake); taken = recycled(taken) {
		taken = p.take(taken)
		if err := p.sendAll(s, taken); err != nil {
			background.Sleep(ctx, time.Second) // for the receiver's reason, which says more
			return cmp.Or(context.Cause(ctx), err)
		}
	}
	return context.Cause(ctx)
}

// handshake opens a stream of frames, which the node has accepted. It ends ctx through cancel, with the reason,
// when the stream breaks.
func (p *peer) handshake(ctx context.Context, cancel context.CancelCauseFunc, conn *memberConn) (grpc.ClientStream, error) {
	// An interceptor may call the other end first, and a stranger need not answer.
	limit, end := p.greetings.LimitGreeting(ctx, max(handshakeTimeout, 2*p.t.network.DialTimeout()))
	disarm := context.AfterFunc(limit, func() { cancel(nil) })
	s, err := open(ctx, conn, serviceName)
	disarm()
	end()
	if err != nil {
		return nil, err
	}
	// The receiver says that it takes frames from here, and then nothing but why it
	// ends the stream.
	if err := p.t.sendHello(s, p.node); err != nil {
		return nil, err
	}
	var ready message
	if err := s.RecvMsg(&ready); err != nil {
		return nil, err
	}
	defer ready.free()
	p.t.running.Go(func() {
		var m message
		defer m.free()
		cancel(cmp.Or(s.RecvMsg(&m), fmt.Errorf("node %x answers a frame", p.node)))
	})
	return s, p.isNode(&ready)
}

// isNode checks that the process at the address is the node.
func (p *peer) isNode(ready *message) error {
	e, msgs, err := openFrame(ready.data())
	if err != nil {
		return err
	}
	if want := (envelope{p.t.cfg.ClusterID, p.node, p.t.cfg.NodeID}); e != want || len(msgs) > 0 {
		return fmt.Errorf("node %x of cluster %x is at the address of node %x of cluster %x", e.from, e.cluster, p.node, p.t.cfg.ClusterID)
	}
	return nil
}

// address is the log field with the node's peer URLs.
func (p *peer) address() zap.Field {
	return zap.String("address", strings.Join(p.t.urlsOf(p.node), ","))
}

// arrived notes that the node takes frames.
func (p *peer) arrived() {
	p.up.Store(true)
	p.away.Store(false)
	select {
	case <-p.called: // It says nothing about the next outage.
	default:
	}
	p.log.Info("connected to peer", p.address())
	// Start scripts for etcd, such as Bitnami's, wait for these words.
	p.log.Info("established TCP streaming connection with remote peer", p.address())
	p.t.cfg.Link(p.node, true)
}

// down notes that the node takes no frames, and why.
func (p *peer) down(why error) {
	if !p.away.Swap(true) {
		p.log.Warn("peer is unreachable", p.address(), zap.Error(why))
	}
	if p.up.Swap(false) {
		p.t.cfg.Link(p.node, false)
	}
}
