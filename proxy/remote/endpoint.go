package remote

import (
	"context"
	"errors"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/internal/stages"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/proto/rangewire"
)

// endpoint is one node's replicas, as routing sees them: localEndpoint for this node, and contact
// for the others. No method blocks. Each done runs once, inline or later. An error that wraps
// ErrNotSent proves that the node has done nothing. withdraw reports that the caller has left.
type endpoint interface {
	write(rangeID, epoch uint64, req *mvcc.Request, done func(*mvcc.Result, rangepb.WriteAnswer)) (withdraw func())
	latch(rangeID, epoch uint64, owner *placementpb.TxnID, spans []mvcc.Access, done func(rangepb.LatchAnswer)) (withdraw func())
	unlatch(rangeID uint64, owner *placementpb.TxnID)
	transfer(rangeID, to uint64, done func(error)) (withdraw func())
	prod(m *rangepb.ProdRequest, timeout time.Duration, done func(error))
}

// endpoint returns the replicas of a node.
func (r *Ranges) endpoint(node uint64) endpoint {
	if node == r.cfg.NodeID && r.cfg.Local != nil {
		return localEndpoint{&r.cfg}
	}
	return r.contacts.get(node)
}

// nothing is the withdraw function of a request that cannot be taken back.
func nothing() {}

// localEndpoint calls this node's replicas directly. Nothing is encoded.
type localEndpoint struct{ cfg *Config }

func (l localEndpoint) write(rangeID, epoch uint64, req *mvcc.Request, done func(*mvcc.Result, rangepb.WriteAnswer)) func() {
	req.Stages.Enter(stages.StageQueue) // another node may have refused it
	l.cfg.Local.Write(rangeID, epoch, req, done)
	return nothing
}

func (l localEndpoint) latch(rangeID, epoch uint64, owner *placementpb.TxnID, spans []mvcc.Access, done func(rangepb.LatchAnswer)) func() {
	l.cfg.Local.Latch(rangeID, epoch, owner, spans, done)
	return func() { l.unlatch(rangeID, owner) }
}

func (l localEndpoint) unlatch(rangeID uint64, owner *placementpb.TxnID) {
	l.cfg.Local.Unlatch(rangeID, owner)
}

func (l localEndpoint) transfer(rangeID, to uint64, done func(error)) func() {
	l.cfg.Transfer(rangeID, to, done)
	return nothing
}

func (l localEndpoint) prod(m *rangepb.ProdRequest, _ time.Duration, done func(error)) {
	if m.Nudge {
		l.cfg.Local.Nudge(m.RangeId)
	}
	if m.Wake {
		l.cfg.Local.Wake(m.RangeId)
	}
	if len(m.PrepareSplit) > 0 {
		l.cfg.Local.PrepareSplit(m.PrepareSplit)
	}
	done(nil)
}

func (c *contact) write(rangeID, epoch uint64, req *mvcc.Request, done func(*mvcc.Result, rangepb.WriteAnswer)) func() {
	m := &rangepb.WriteRequest{ClusterId: c.r.cfg.ClusterID, RangeId: rangeID, Epoch: epoch, AnswerNoEffect: req.Put == nil}
	if err := rangewire.AppendWrite(m, req); err != nil {
		done(answerOf(rangeID, req, nil, err))
		return nothing
	}
	return c.send(m, req.Stages, func(out *rangepb.WriteResponse, err error) { done(answerOf(rangeID, req, out, err)) })
}

// send sends a message on the node's stream of writes.
func (c *contact) send(m *rangepb.WriteRequest, timing *stages.Stopwatch, done func(*rangepb.WriteResponse, error)) (withdraw func()) {
	peer, err := c.peer()
	if err != nil {
		done(nil, err)
		return nothing
	}
	call := &leaderCall{rangeID: m.RangeId, write: true}
	timing.Forwarded(c.node)
	c.calls.Add(1)
	pending := peer.Write(m, func(out *rangepb.WriteResponse, err error) {
		c.calls.Add(-1)
		if err == nil {
			c.answered.Store(true)
			c.windowMicros.Store(out.GetWindowMicros())
		}
		timing.Answered(out.GetStages())
		done(out, c.explain(c.leaderCalls.end(call, err)))
	})
	c.leaderCalls.watch(call, pending.Cancel)
	return pending.Withdraw
}

// answerOf decodes the answer to a write. Without one, a write that was sent may have been applied.
func answerOf(rangeID uint64, req *mvcc.Request, out *rangepb.WriteResponse, err error) (*mvcc.Result, rangepb.WriteAnswer) {
	if errors.Is(err, ErrNotSent) {
		return nil, rangepb.WriteAnswer{Err: err}
	}
	if err == nil {
		var res *mvcc.Result
		var a rangepb.WriteAnswer
		if res, a, err = rangewire.AnswerOf(out, req); err == nil {
			return res, a
		}
	}
	return nil, rangepb.WriteAnswer{Err: failed(rangepb.Unknown, rangeID, err)}
}

func (c *contact) latch(rangeID, epoch uint64, owner *placementpb.TxnID, spans []mvcc.Access, done func(rangepb.LatchAnswer)) func() {
	peer, err := c.peer()
	if err != nil {
		done(rangepb.LatchAnswer{Err: err})
		return nothing
	}
	m := &rangepb.LatchRequest{
		ClusterId: c.r.cfg.ClusterID, RangeId: rangeID, Epoch: epoch,
		Owner: rangewire.OwnerOf(owner), Spans: rangewire.LatchSpansOf(spans),
		WantHeads: true,
	}
	call := &leaderCall{rangeID: rangeID}
	c.calls.Add(1)
	cancel := peer.Latch(m, func(out *rangepb.LatchResponse, err error) {
		c.calls.Add(-1)
		switch err = c.leaderCalls.end(call, err); {
		case err == nil:
			c.answered.Store(true)
			err = rangewire.ErrorOf(out.GetFailure())
		case !errors.Is(err, ErrNotSent):
			// The node may hold the latch without anybody knowing. That of a replaced leader is void.
			if !errors.Is(err, errReplaced) {
				c.unlatch(rangeID, owner)
			}
			err = failed(rangepb.Dropped, rangeID, err)
		}
		if err != nil {
			done(rangepb.LatchAnswer{Err: err})
			return
		}
		c.r.learnResolved(rangeID, c.node, epoch, out.GetResolved())
		heads, _ := headsOf(out, spans) // without them the keys are read
		done(rangepb.LatchAnswer{Term: out.GetTerm(), Session: out.GetSession(), Epoch: out.GetEpoch(), Resolved: out.GetResolved(), Heads: heads})
	})
	c.leaderCalls.watch(call, cancel)
	return cancel
}

// unlatch ignores errors: the leader asks the sequencer about owners that are silent (R7).
func (c *contact) unlatch(rangeID uint64, owner *placementpb.TxnID) {
	if peer, err := c.peer(); err == nil {
		peer.Unlatch(&rangepb.UnlatchRequest{ClusterId: c.r.cfg.ClusterID, RangeId: rangeID, Owner: rangewire.OwnerOf(owner)})
	}
}

// transfer is safe to repeat, so a lost call counts as not sent: the next node knows who leads.
func (c *contact) transfer(rangeID, to uint64, done func(error)) func() {
	m, out := &rangepb.TransferLeaderRequest{ClusterId: c.r.cfg.ClusterID, RangeId: rangeID, NodeId: to}, &rangepb.TransferLeaderResponse{}
	return c.call(rangepb.Ranges_TransferLeader_FullMethodName, m, out, c.r.cfg.CallTimeout, func(err error) {
		if err != nil {
			done(errors.Join(ErrNotSent, err))
			return
		}
		done(rangewire.ErrorOf(out.GetFailure()))
	})
}

func (c *contact) prod(m *rangepb.ProdRequest, timeout time.Duration, done func(error)) {
	c.call(rangepb.Ranges_Prod_FullMethodName, m, &rangepb.ProdResponse{}, timeout, done)
}

// call is Peer.Call with a time limit.
func (c *contact) call(method string, in, out proto.Message, timeout time.Duration, done func(error)) (cancel func()) {
	peer, err := c.peer()
	if err != nil {
		done(err)
		return nothing
	}
	var call cancellation
	stop := c.r.cfg.After(timeout, call.cancel)
	c.calls.Add(1)
	call.set(0, peer.Call(method, in, out, func(err error) {
		c.calls.Add(-1)
		stop()
		done(err)
	}))
	return call.cancel
}

// Call sends another node a unary request that is safe to repeat, and decodes the answer into out.
// It fails after timeout, and at once if the node is silent. done runs once and must not block.
func (r *Ranges) Call(node uint64, method string, in, out proto.Message, timeout time.Duration, done func(error)) (cancel func()) {
	return r.contacts.get(node).call(method, in, out, timeout, done)
}

// readAnswer is the response to a read.
type readAnswer interface {
	proto.Message
	GetFailure() *rangepb.Failure
}

// invoke sends another node a read, and waits at most timeout for the answer, which replaces out. The error may be
// the failure in that answer.
func (r *Ranges) invoke(ctx context.Context, node, rangeID uint64, timeout time.Duration, method string, in proto.Message, out readAnswer) error {
	c := r.contacts.get(node)
	peer, err := c.peer()
	if err != nil {
		return failed(rangepb.Unresolved, rangeID, err)
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	c.calls.Add(1)
	defer c.calls.Add(-1)
	proto.Reset(out)
	if err := peer.Invoke(ctx, method, in, out); err != nil {
		return err
	}
	return rangewire.ErrorOf(out.GetFailure())
}
