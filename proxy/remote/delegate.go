package remote

import (
	"errors"
	"math"
	"slices"
	"time"

	"github.com/hawser-kv/hawser/internal/deposit"
	"github.com/hawser-kv/hawser/internal/stages"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/proto/rangewire"
)

// This file sends whole requests to other nodes, for router.Peers.

// CommonLeader returns the node that is believed to lead all of the ranges, or 0.
func (r *Ranges) CommonLeader(rangeIDs []uint64) (node uint64, here bool) {
	for i, id := range rangeIDs {
		leader := r.leader(id)
		if i > 0 && leader != node {
			return 0, false
		}
		node = leader
	}
	return node, node == r.cfg.NodeID
}

// LeadsAll reports whether the replicas here lead all of the ranges.
func (r *Ranges) LeadsAll(rangeIDs []uint64) bool {
	return !slices.ContainsFunc(rangeIDs, func(id uint64) bool { return r.followed(id) != r.cfg.NodeID })
}

// Reader returns a node that can serve a range, or 0 if this one does. It prefers the leader,
// which is the first to resolve a write, and avoids nodes that were slow or are busier. The
// sequencer's node needs no query, so it has the larger head start, unless it is spared.
func (r *Ranges) Reader(rangeID uint64) (node uint64) {
	if r.IsHere(rangeID) {
		return 0
	}
	last := r.knownOf(rangeID)
	if slices.Contains(last.slow, last.reader) {
		last.reader = 0
	}
	for _, node := range append([]uint64{last.leader, last.reader}, r.nodes(rangeID, true)...) {
		if node == r.cfg.NodeID || r.cfg.Descriptor(rangeID).ReplicaOn(node) == nil {
			continue
		}
		if node == r.spared() {
			return r.lessBusy(rangeID, node, math.MinInt32)
		}
		if node == r.cfg.Home() {
			return r.lessBusy(rangeID, node, headStart)
		}
		return r.lessBusy(rangeID, node, headStart/2)
	}
	return 0
}

// Overlap calls read for each of n at the same time.
func (r *Ranges) Overlap(n int, read func(i int) error) error { return r.parallel(n, n, read) }

// WindowOf returns how long gets for a node may wait for each other. That is 0 unless it or the sequencer's
// node has lately answered that it is short of CPU.
func (r *Ranges) WindowOf(node uint64) time.Duration {
	return time.Duration(max(r.contacts.windowMicros(node), r.contacts.windowMicros(r.cfg.Home()))) * time.Microsecond
}

// Delegate has a node run a request whose first range is rangeID. at is nil, or the sequencer's answer for a get.
func (r *Ranges) Delegate(node, rangeID uint64, req *mvcc.Request, at *rangepb.ReadPoint, done func(*mvcc.Result, rangepb.WriteAnswer)) (withdraw func()) {
	m := &rangepb.WriteRequest{ClusterId: r.cfg.ClusterID, RangeId: rangeID, Delegated: true, Point: at}
	answered := func(out *rangepb.WriteResponse, err error) {
		res, a := answerOf(rangeID, req, out, err)
		if errors.Is(a.Err, ErrNotSent) {
			a.Err = failed(rangepb.Dropped, rangeID, a.Err)
		}
		if a.Err != nil && !a.NoEffect && !isKind(a.Err, rangepb.TooWide) {
			r.learnLeader(rangeID, 0)
		}
		done(res, a)
	}
	if err := rangewire.AppendWrite(m, req); err != nil {
		answered(nil, errors.Join(ErrNotSent, err))
		return nothing
	}
	return r.contacts.get(node).send(m, req.Stages, answered)
}

var errNoDelegate = errors.New("remote: no other node is known to have the sequencer")

// DelegateRevoke has the sequencer's node revoke a lease.
func (r *Ranges) DelegateRevoke(permit uint64, lease int64, timing *stages.Stopwatch, done func(rangepb.WriteAnswer)) (withdraw func()) {
	node := r.cfg.Home()
	if node == 0 || node == r.cfg.NodeID {
		done(rangepb.WriteAnswer{Err: failed(rangepb.Dropped, 0, errNoDelegate)})
		return nothing
	}
	m := &rangepb.WriteRequest{ClusterId: r.cfg.ClusterID, Permit: permit, Delegated: true, Request: &rangepb.WriteRequest_RevokeLease{RevokeLease: lease}}
	return r.contacts.get(node).send(m, timing, func(out *rangepb.WriteResponse, err error) {
		switch {
		case errors.Is(err, ErrNotSent):
			err = failed(rangepb.Dropped, 0, err)
		case err != nil:
			err = failed(rangepb.Unknown, 0, err)
		default:
			err = rangewire.ErrorOf(out.GetFailure())
		}
		done(rangepb.WriteAnswer{Revision: out.GetRevision(), RevokedKeys: out.GetRevokedKeys(), Err: err})
	})
}

var errNoLeader = errors.New("deposit failed: no leader is known")

// depositTimeout ends a deposit that its sender has not cancelled.
const depositTimeout = time.Minute

// Deposit sends effects to the leader of a range. It asks one node only, since no other leader has the
// owner's latch. It fills in the cluster's id, and does not block.
func (r *Ranges) Deposit(m *rangepb.DepositRequest, done func(error)) (cancel func()) {
	switch node := r.leader(m.RangeId); {
	case node == r.cfg.NodeID && r.cfg.Local != nil:
		r.cfg.Deposit(m, done)
	case node == r.cfg.NodeID || node == 0:
		done(errNoLeader)
	default:
		m.ClusterId = r.cfg.ClusterID
		answer := &rangepb.DepositResponse{}
		return r.Call(node, rangepb.Deposits_Deposit_FullMethodName, m, answer, depositTimeout, func(err error) {
			switch {
			case err != nil:
			case answer.LinkFull:
				err = deposit.ErrLinkFull
			case answer.Failure != "":
				err = errors.New(answer.Failure)
			}
			done(err)
		})
	}
	return nothing
}
