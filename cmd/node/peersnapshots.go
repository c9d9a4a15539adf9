package node

import (
	"context"
	"sync"
	"time"

	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/range/host"
	"github.com/hawser-kv/hawser/range/transport"
)

// SendSnapshot carries a snapshot to another node. A repeated one first backs off, but only briefly
// if a quorum waits for it. One that the host gives up frees its slot at once.
func (p *peering) SendSnapshot(o *host.OutgoingSnapshot) {
	p.snapshots.Go(func() {
		node, to := p.transport.Addresses.Node(o.Group, o.Replica), replicaOf{o.Group, o.Replica}
		ctx, cancel := context.WithCancel(p.ctx)
		defer cancel()
		o.OnGiveUp(cancel)
		// Nothing is held meanwhile: the view of the engine is taken with the first chunk.
		pause := p.repeats.pause(to, time.Now())
		select {
		case <-time.After(pause):
		case <-o.Urgent():
			time.Sleep(min(pause, firstRepeatPause))
		case <-ctx.Done():
		}
		urgency := transport.Urgency{Begun: o.Urgent(), Demanded: o.Demanded(), Paused: &o.Paused}
		urgency.Repair = !o.IsMove(p.core.Members.List())
		err := p.transport.SendSnapshot(ctx, node, urgency, o.Next)
		if p.repeats.ended(to, time.Now()) {
			p.n.log.Warn("replica made no progress after repeated snapshots; backing off",
				zap.Uint64("group", o.Group), zap.Stringer("node", placementpb.NodeID(node)), zap.NamedError("last", err))
		}
		o.Done(err)
	})
}

// takeSnapshot takes one of another node.
func (p *peering) takeSnapshot(uint64) (transport.SnapshotSink, error) {
	in, err := p.core.Ranges.Snapshots.Take()
	if err != nil {
		return nil, err
	}
	s := &sink{IncomingSnapshot: in, obsolete: make(chan struct{})}
	in.Superseded = sync.OnceFunc(func() { close(s.obsolete) })
	return s, nil
}

// sink is a snapshot that is received, as the transport gives it.
type sink struct {
	*host.IncomingSnapshot
	received bool
	obsolete chan struct{}
}

// Obsolete implements transport.SnapshotSink.
func (s *sink) Obsolete() <-chan struct{} { return s.obsolete }

// Finish waits until it is installed, or nobody wants it.
func (s *sink) Finish(ctx context.Context) error {
	s.received = true
	done := make(chan error, 1)
	s.Received(func(err error) { done <- err })
	select {
	case err := <-done:
		return err
	case <-ctx.Done():
		return ctx.Err()
	}
}

// Abort gives it up, unless the range has it.
func (s *sink) Abort(error) {
	if !s.received {
		s.IncomingSnapshot.Abort()
	}
}
