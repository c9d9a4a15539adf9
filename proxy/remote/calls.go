package remote

import (
	"context"
	"errors"
	"io"
	"slices"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/proto/rangewire"
)

// errNotSent: a message was not given to the network, so nobody can have acted on it.
var errNotSent = errors.New("remote: not sent")

// send sends a message of which it must be known whether it left this node: an error that
// is errNotSent proves that it did not.
func send(ctx context.Context, conn grpc.ClientConnInterface, method string, in, out proto.Message) error {
	ctx, cancel := context.WithCancel(ctx) // it ends the stream, whatever becomes of it
	defer cancel()
	stream, err := conn.NewStream(ctx, &grpc.StreamDesc{}, method)
	if err != nil {
		return errors.Join(errNotSent, err)
	}
	if err := stream.SendMsg(in); err != nil && !errors.Is(err, io.EOF) {
		return err
	}
	if err := stream.CloseSend(); err != nil {
		return err
	}
	return stream.RecvMsg(out)
}

// atLeader asks the nodes of a range until one does not say that it does not lead. ask
// returns what the node said: only an error that proves that nothing was done, and that
// another node may be able to, lets the next one be asked.
func (r *Ranges) atLeader(rangeID uint64, ask func(node uint64) error) error {
	nodes := r.nodes(rangeID, true)
	if len(nodes) == 0 {
		return gone(rangeID)
	}
	asked := make(map[uint64]bool, len(nodes))
	// As long as no more than spare replicas are damaged, the others are a majority and have
	// a leader, or will.
	spare, damaged := (len(nodes)-1)/2, 0
	var last error
	for len(nodes) > 0 {
		node := nodes[0]
		nodes = nodes[1:]
		if asked[node] {
			continue
		}
		asked[node] = true
		err := ask(node)
		var re *rangepb.Error
		switch {
		case errors.Is(err, errNotSent):
			last = failed(rangepb.NotLeader, rangeID, err)
			continue
		case isDamaged(err):
			if damaged++; damaged > spare {
				return corrupt(rangeID, err)
			}
			last = failed(rangepb.NotLeader, rangeID, err)
			r.learnLeader(rangeID, 0)
			continue
		case hasNoData(err):
			if last == nil {
				last = err
			}
			continue
		case errors.As(err, &re) && re.Kind == rangepb.NotLeader:
			last = err
			r.learnLeader(rangeID, 0)
			if hint := r.nodeOf(rangeID, re.Leader); hint != 0 && !asked[hint] {
				nodes = append([]uint64{hint}, nodes...)
			}
			continue
		case err == nil || errors.As(err, &re) && re.Kind != rangepb.Stale:
			r.learnLeader(rangeID, node)
		}
		return err
	}
	return last
}

// notLeader reports whether a node has said that it does not lead a range, or cannot: another
// does, or will.
func notLeader(err error) bool {
	var re *rangepb.Error
	return errors.As(err, &re) && re.Kind == rangepb.NotLeader || isDamaged(err) || hasNoData(err)
}

// latchID names a latch that is asked for.
type latchID struct{ rangeID, node, session, number uint64 }

func latchOf(rangeID uint64, owner *placementpb.TxnID) latchID {
	return latchID{rangeID, owner.GetNodeId(), owner.GetSession(), owner.GetNumber()}
}

// Latch takes latches on the spans for the owner.
func (r *Ranges) Latch(rangeID, epoch uint64, owner *placementpb.TxnID, spans []mvcc.Access, done func(rangepb.LatchAnswer)) {
	if r.only(rangeID) {
		r.cfg.Local.Latch(rangeID, epoch, owner, spans, done)
		return
	}
	m := &rangepb.LatchRequest{
		ClusterId: r.cfg.ClusterID, RangeId: rangeID, Epoch: epoch,
		Owner: rangewire.OwnerOf(owner), Spans: rangewire.LatchSpansOf(spans),
	}
	ctx, cancel := context.WithTimeout(r.ctx, r.cfg.CallTimeout)
	id := latchOf(rangeID, owner)
	r.mu.Lock()
	r.mu.latching[id] = cancel
	r.mu.Unlock()
	forget := func() {
		cancel()
		r.mu.Lock()
		delete(r.mu.latching, id)
		r.mu.Unlock()
	}
	if !r.spawn(func() {
		var a rangepb.LatchAnswer
		err := r.atLeader(rangeID, func(node uint64) error {
			if node == r.cfg.NodeID && r.cfg.Local != nil {
				a = r.latchHere(ctx, rangeID, epoch, owner, spans)
				return a.Err
			}
			a = rangepb.LatchAnswer{}
			return r.latchAt(ctx, node, m, &a)
		})
		if err != nil {
			a = rangepb.LatchAnswer{Err: err}
		}
		forget() // first: who is told may give it back at once
		done(a)
	}) {
		forget()
		done(rangepb.LatchAnswer{Err: failed(rangepb.Dropped, rangeID, errClosed)})
	}
}

func (r *Ranges) latchHere(ctx context.Context, rangeID, epoch uint64, owner *placementpb.TxnID, spans []mvcc.Access) rangepb.LatchAnswer {
	answered := make(chan rangepb.LatchAnswer, 1)
	r.cfg.Local.Latch(rangeID, epoch, owner, spans, func(a rangepb.LatchAnswer) { answered <- a })
	select {
	case a := <-answered:
		return a
	case <-ctx.Done():
		r.cfg.Local.Unlatch(rangeID, owner)
		return rangepb.LatchAnswer{Err: failed(rangepb.Dropped, rangeID, ctx.Err())}
	}
}

// latchAt asks a node for a latch. When contact is lost it may be held there: it is given
// back, for nobody knows of it.
func (r *Ranges) latchAt(ctx context.Context, node uint64, m *rangepb.LatchRequest, a *rangepb.LatchAnswer) error {
	conn, err := r.cfg.Conn(node)
	if err != nil {
		return errors.Join(errNotSent, err)
	}
	out := &rangepb.LatchResponse{}
	ctx, cancel := r.whileLed(ctx, m.RangeId, node)
	defer cancel()
	if err := send(ctx, conn, rangepb.Ranges_Latch_FullMethodName, m, out); err != nil {
		if errors.Is(err, errNotSent) && ctx.Err() == nil {
			return err
		}
		// A latch of a leader that was replaced is void.
		if !errors.Is(context.Cause(ctx), errReplaced) {
			r.unlatchAt(node, m.RangeId, m.Owner)
		}
		return failed(rangepb.Dropped, m.RangeId, err)
	}
	if err := rangewire.ErrorOf(out.GetFailure()); err != nil {
		return err
	}
	*a = rangepb.LatchAnswer{Term: out.GetTerm(), Session: out.GetSession(), Epoch: out.GetEpoch(), Resolved: out.GetResolved()}
	r.learnResolved(m.RangeId, node, m.Epoch, a.Resolved)
	return nil
}

// Unlatch gives the owner's latch back, or the request for it. What is lost on the way the
// leader finds: it asks the sequencer (S) about owners that are silent (R7).
func (r *Ranges) Unlatch(rangeID uint64, owner *placementpb.TxnID) {
	if r.only(rangeID) {
		r.cfg.Local.Unlatch(rangeID, owner)
		return
	}
	r.mu.Lock()
	cancel := r.mu.latching[latchOf(rangeID, owner)]
	r.mu.Unlock()
	if cancel != nil {
		cancel() // who asks for it gives it back
		return
	}
	// The latch may be at any replica that led: it is a word to all of them.
	for _, node := range r.nodes(rangeID, true) {
		if node == r.cfg.NodeID && r.cfg.Local != nil {
			r.cfg.Local.Unlatch(rangeID, owner)
			continue
		}
		r.spawn(func() { r.unlatchAt(node, rangeID, rangewire.OwnerOf(owner)) })
	}
}

func (r *Ranges) unlatchAt(node, rangeID uint64, owner *rangepb.Owner) {
	ctx, cancel := context.WithTimeout(r.ctx, r.cfg.ReadTimeout)
	defer cancel()
	if c, err := r.client(node); err == nil {
		// An error is as if the word was lost.
		_, _ = c.Unlatch(ctx, &rangepb.UnlatchRequest{ClusterId: r.cfg.ClusterID, RangeId: rangeID, Owner: owner})
	}
}

// Await waits for the replica that reads of the range go to. One on another node may be cut off
// from its leader, so each has LostAfter; when none has resolved the revision by then the error
// is Unresolved, and the router asks again.
func (r *Ranges) Await(rangeID, epoch uint64, rev int64, done func(error)) {
	if r.IsHere(rangeID) {
		r.cfg.Local.Await(rangeID, epoch, rev, done)
		return
	}
	if r.has(rangeID, epoch, rev) {
		done(nil)
		return
	}
	m := &rangepb.AwaitRequest{ClusterId: r.cfg.ClusterID, RangeId: rangeID, Epoch: epoch, Revision: rev}
	if !r.spawn(func() {
		done(r.atReplicas(rangeID, r.cfg.LostAfter, func(ctx context.Context, node uint64, c rangepb.RangesClient) error {
			out, err := c.Await(ctx, m)
			if err != nil {
				return err
			}
			if err := rangewire.ErrorOf(out.GetFailure()); err != nil {
				return err
			}
			r.learnResolved(rangeID, node, epoch, rev)
			return nil
		}))
	}) {
		done(failed(rangepb.Unresolved, rangeID, errClosed))
	}
}

// Nudge says that a reader waits too long for the range: all replicas hear of it, for the
// one that leads may be cut off from this node.
func (r *Ranges) Nudge(rangeID uint64) {
	r.prod(rangeID, &rangepb.ProdRequest{Nudge: true}, func() { r.cfg.Local.Nudge(rangeID) })
}

// Wake says that the range is about to be written to. One replica hears of it, the first
// that can be told: all of a group that sleeps would stand for election at once. One that
// says nothing for LostAfter may be cut off, and the next one is told.
func (r *Ranges) Wake(rangeID uint64) {
	if r.only(rangeID) {
		r.cfg.Local.Wake(rangeID)
		return
	}
	nodes := r.nodes(rangeID, true)
	if !r.IsHere(rangeID) { // a damaged or empty replica would wake nobody
		nodes = slices.DeleteFunc(nodes, func(id uint64) bool { return id == r.cfg.NodeID })
	}
	if len(nodes) > 0 && nodes[0] == r.cfg.NodeID && r.cfg.Local != nil {
		r.cfg.Local.Wake(rangeID)
		return
	}
	m := &rangepb.ProdRequest{ClusterId: r.cfg.ClusterID, RangeId: rangeID, Wake: true}
	r.spawn(func() {
		for _, node := range nodes {
			if node == r.cfg.NodeID && r.cfg.Local != nil {
				r.cfg.Local.Wake(rangeID)
				return
			}
			if r.prodAt(node, m, r.cfg.LostAfter) == nil {
				return
			}
		}
	})
}

// PrepareSplit does at every replica what the split would have to read for.
func (r *Ranges) PrepareSplit(key []byte) {
	if r.shared.Load() == 0 {
		r.cfg.Local.PrepareSplit(key)
		return
	}
	d := r.cfg.Lookup(key)
	if d == nil {
		return
	}
	r.prod(d.RangeId, &rangepb.ProdRequest{PrepareSplit: key}, func() { r.cfg.Local.PrepareSplit(key) })
}

func (r *Ranges) prod(rangeID uint64, m *rangepb.ProdRequest, here func()) {
	m.ClusterId, m.RangeId = r.cfg.ClusterID, rangeID
	if r.only(rangeID) {
		here()
		return
	}
	for _, node := range r.nodes(rangeID, true) {
		if node == r.cfg.NodeID && r.cfg.Local != nil {
			here()
			continue
		}
		r.spawn(func() { _ = r.prodAt(node, m, r.cfg.ReadTimeout) }) // lost, it is said again by who still waits
	}
}

func (r *Ranges) prodAt(node uint64, m *rangepb.ProdRequest, timeout time.Duration) error {
	c, err := r.client(node)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(r.ctx, timeout)
	defer cancel()
	_, err = c.Prod(ctx, m)
	return err
}
