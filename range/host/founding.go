package host

import (
	"errors"
	"fmt"
	"math"
	"slices"

	"github.com/cockroachdb/pebble/v2"
	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/internal/durable"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/range/replica"
	"github.com/hawser-kv/hawser/range/snapshot"
)

// errEarly delays a founding until a cut has brought its recovery.
var errEarly = errors.New("host: the node has not heard of the recovery yet")

// founding creates the first replica of a recovery's successor (R21), from the node's replicas of the lost
// ranges or from a seed. It happens wholly or not at all, and only once.
type founding struct {
	h     *Host
	order *placementpb.FoundRequest
	// done is called once, on any goroutine.
	done func(error)

	successor *rangepb.RangeDescriptor
	// survivors are the replicas whose versions it takes over, in key order.
	survivors []uint64
	// held are the ranges that cannot be loaded until the end. The successor is the first, so that its keys
	// have an owner at every moment.
	held []uint64
}

func (f *founding) start() {
	h := f.h
	f.successor = f.order.GetRecovery().GetSuccessor()
	if needed, err := f.needed(); !needed {
		f.done(err)
		return
	}
	if err := f.reserve(); err != nil {
		f.done(err)
		return
	}
	if needed, err := f.needed(); !needed { // Another call may have had the reservation.
		f.end(err)
		return
	}
	stopped := append([]uint64{f.successor.RangeId}, f.survivors...)
	for _, id := range f.survivors {
		if left := h.merges.leftOf(id); left != 0 && !slices.Contains(stopped, left) {
			stopped = append(stopped, left)
		}
	}
	f.stop(stopped)
}

// needed reports whether the replica is to be created now. It is not if it exists, or has been removed since.
func (f *founding) needed() (bool, error) {
	h, id := f.h, f.successor.GetRangeId()
	if len(f.successor.GetReplicas()) != 1 || f.order.Recovery.Founder() != h.cfg.NodeID {
		return false, fmt.Errorf("host: this node is not the founder of %v", f.successor)
	}
	if h.Snapshots.replaces(id) {
		return false, errReplacing
	}
	tombstone, err := replica.ReadTombstone(h.cfg.DB, id)
	if err != nil || h.Readers.Known(id) != nil || !tombstone.Allows(f.successor.Replicas[0].ReplicaId) {
		return false, err
	}
	if dir := h.Eraser.cfg.Directory(); dir == nil || dir.ByID(id) == nil {
		return false, errEarly
	}
	return true, nil
}

// reserve keeps snapshots and removals away from the span. Replicas that are in the way of a seed are erased first.
func (f *founding) reserve() error {
	h, span := f.h, f.successor.Span()
	for _, d := range h.replicasIn(span) {
		h.Snapshots.supersede(d.RangeId, math.MaxUint64)
		if f.order.Recovery.InPlace {
			f.survivors = append(f.survivors, d.RangeId)
		} else {
			h.Eraser.giveWay(d.RangeId, f.successor.RangeId)
			h.Nudge(d.RangeId) // It may only have missed a split.
		}
	}
	return h.Snapshots.spans.Reserve(f.successor.RangeId, span, f.survivors...)
}

// stop holds some ranges one by one, and goes on when all their replicas have left memory.
func (f *founding) stop(ids []uint64) {
	switch {
	case len(ids) == 0:
		f.end(f.run())
	case f.h.Snapshots.tryHold(ids[0]):
		f.held = append(f.held, ids[0])
		f.h.stopReplica(ids[0], func() { f.stop(ids[1:]) }, f.done)
	default:
		f.end(errReplacing)
	}
}

func (f *founding) run() error {
	h, r := f.h, f.order.Recovery
	for _, id := range append([]uint64{f.successor.RangeId}, f.survivors...) {
		h.Snapshots.abandonSending(id)
		if err := h.Readers.Replacing(id); err != nil {
			return err
		}
	}
	create := f.installSeed
	if r.InPlace {
		create = f.takeOver
	}
	if err := create(); err != nil {
		return err
	}
	h.log.Warn("recovered a range that had lost its quorum", zap.Uint64s("lost-ranges", r.RangeIds), zap.Uint64("range", f.successor.RangeId),
		zap.Bool("from-replica", r.InPlace), zap.Int64("kept-revision", r.Kept), zap.Int64("last-revision", r.Last))
	return nil
}

// takeOver replaces the rows of the survivors with those of the successor, in one batch. The versions stay.
func (f *founding) takeOver() (err error) {
	h := f.h
	remains, err := f.readSurvivors()
	if err != nil {
		return err
	}
	b := h.cfg.DB.NewBatch()
	defer func() { err = errors.Join(err, b.Close()) }()
	for _, m := range remains {
		t := replica.MergedAway(m.Descriptor)
		t.Epoch = f.successor.Epoch
		row := t.Row()
		if err := errors.Join(b.DeleteRange(durable.GroupKey(t.RangeID, 0), durable.GroupKey(t.RangeID+1, 0), nil), b.Set(row.Key, row.Value, nil)); err != nil {
			return err
		}
	}
	if err := remains[0].StageSuccessor(h.cfg.DB, b, f.successor); err != nil {
		return err
	}
	if err := h.Snapshots.cfg.Engine.Fault.Write(func() error { return b.Commit(pebble.Sync) }); err != nil {
		return err
	}
	for _, m := range remains[1:] {
		h.cfg.MVCC.ReleaseBoundary(m.Descriptor.Start)
	}
	return nil
}

// readSurvivors reads the stopped replicas, and checks that they still have all that the operator was promised.
func (f *founding) readSurvivors() (remains []*replica.Remains, _ error) {
	var spans []rangepb.Span
	for _, id := range f.survivors {
		m, err := replica.ReadRemains(f.h.cfg.DB, id)
		if err != nil {
			return nil, err
		}
		if f.h.Damaged.Has(id) || m.Descriptor.Epoch >= f.successor.Epoch || m.Resolved < f.order.Recovery.Kept {
			return nil, fmt.Errorf("the node's replica of range %d is corrupt, or has changed", id)
		}
		remains, spans = append(remains, m), append(spans, m.Descriptor.Span())
	}
	if len(spans) == 0 || !f.successor.Span().Tiles(spans...) {
		return nil, fmt.Errorf("the node no longer has the keys %v", f.successor.Span())
	}
	return remains, nil
}

// installSeed replaces whatever the node has of the span with the seed.
func (f *founding) installSeed() error {
	h, s := f.h, f.h.Snapshots
	if s.hurryDeletions(f.successor.RangeId, f.successor.Span()) {
		return snapshot.ErrPending
	}
	if err := h.Eraser.sweeper.sweepLost(f.successor.Span(), f.successor.Lost); err != nil {
		return err
	}
	seed, err := h.seeds.take(f.order.Seed, f.order.Rows, f.successor.Span())
	if err != nil {
		return err
	}
	defer h.seeds.discard(seed)
	defer s.cfg.Installing(f.successor.RangeId)()
	err = s.cfg.Engine.Fault.Write(func() error { return seed.Install(h.cfg.DB, h.cfg.MVCC, f.successor, f.order.Recovery.Floor) })
	if err != nil {
		h.installFailed(f.successor.RangeId, err)
	}
	return err
}

// end lets the held ranges load again, and has the successor elect itself.
func (f *founding) end(err error) {
	h, id := f.h, f.successor.RangeId
	err = h.release(f.held, err)
	h.Snapshots.spans.Release(id)
	if err == nil {
		h.Eraser.note(id) // Another recovery may have replaced it meanwhile.
		h.Wake(id)
	}
	f.done(err)
}
