package remote

import (
	"errors"
	"slices"

	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/proto/rangewire"
	"github.com/hawser-kv/hawser/stages"
)

// Delegator sends whole requests to other nodes. It implements router.Peers.
type Delegator struct{ Ranges *Ranges }

// CommonLeader returns the node that is believed to lead all of the ranges, or 0.
func (d Delegator) CommonLeader(rangeIDs []uint64) (node uint64, here bool) {
	r := d.Ranges
	for i, id := range rangeIDs {
		leader := r.leader(id)
		if i > 0 && leader != node {
			return 0, false
		}
		node = leader
	}
	return node, node == r.cfg.NodeID
}

// Reader returns a node that can serve a range, or 0 if this one does. It prefers the leader,
// which is the first to resolve a write, and avoids nodes that were slow or are busier. The
// sequencer's node needs no query, so it has the larger head start.
func (d Delegator) Reader(rangeID uint64) (node uint64) {
	r := d.Ranges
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
		if node == r.home() {
			return r.lessBusy(rangeID, node, headStart)
		}
		return r.lessBusy(rangeID, node, headStart/2)
	}
	return 0
}

// Overlap calls read for each of n at the same time.
func (d Delegator) Overlap(n int, read func(i int) error) error { return d.Ranges.parallel(n, n, read) }

// Delegate has a node run a request whose first range is rangeID.
func (d Delegator) Delegate(node, rangeID uint64, req *mvcc.Request, done func(*mvcc.Result, rangepb.WriteAnswer)) (withdraw func()) {
	r := d.Ranges
	m := &rangepb.WriteRequest{ClusterId: r.cfg.ClusterID, RangeId: rangeID, Delegated: true}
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
func (d Delegator) DelegateRevoke(permit uint64, lease int64, timing *stages.Record, done func(rangepb.WriteAnswer)) (withdraw func()) {
	r := d.Ranges
	node := r.home()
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
