package host

import (
	"bytes"
	"errors"
	"fmt"
	"math"
	"slices"

	"github.com/cockroachdb/pebble/v2"
	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/internal/durable"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/range/replica"
	"github.com/hawser-kv/hawser/range/snapshot"
	"github.com/hawser-kv/hawser/range/store"
)

// errBadRemoval refuses a removal that no further attempt makes right.
var errBadRemoval = errors.New("host: bad removal")

// RemoveReplica removes a replica from this node for good, whether it has data, is blank, or has not
// come yet, and bars all lower ids with it. start is the first key of the range, and epoch one
// that it has had. done is called once, on any goroutine, and must not block.
// With nil the removal is durable; after an error
// or a crash it has happened wholly or not at all, and the caller asks again. Only a corrupt
// replica may be left without its versions. Errors that pass
// with time: snapshot.ErrOverlap (a snapshot or a removal is under way, or the split that
// begins the range is not applied here), snapshot.ErrPending, store.ErrReloaded, errEntangled,
// a shortage.
//
// The group must have committed a configuration without the replica, and must not give this
// node another before done has said nil: the votes of a blank replica do not name its id, and
// would go, too. The Eraser calls it.
func (s *Snapshots) RemoveReplica(rangeID, replicaID uint64, start []byte, epoch uint64, done func(error)) {
	h := s.h
	if rangeID == durable.MetaGroupID || replicaID == 0 || replicaID == math.MaxUint64 {
		done(fmt.Errorf("%w: replica %d of group %d", errBadRemoval, replicaID, rangeID))
		return
	}
	t := replica.Tombstone{RangeID: rangeID, MinReplicaID: replicaID + 1, Start: bytes.Clone(start), Epoch: epoch}
	// The first key is enough to keep away the range's snapshots and every range that it could
	// still be split from. The replica owns its other keys until they are gone.
	if err := s.spans.Reserve(rangeID, rangepb.Span{Start: t.Start, End: append(bytes.Clone(start), 0)}); err != nil {
		done(err)
		return
	}
	r := &removal{h: h, tombstone: t, done: done}
	if needed, err := r.needed(); !needed {
		r.end(err)
		return
	}
	if !s.tryHold(rangeID) {
		r.end(errReplacing)
		return
	}
	h.stopReplica(rangeID, r.run, r.end)
}

// removal is one call of RemoveReplica, while it has its reservation.
type removal struct {
	h         *Host
	tombstone replica.Tombstone
	done      func(error)
	endDrop   func() // nil until versions are dropped
}

// needed reports whether the removal can begin and has something to do. One that is repeated
// must not disturb the replica that has come since.
func (r *removal) needed() (bool, error) {
	h, t := r.h, r.tombstone
	if h.Snapshots.replaces(t.RangeID) {
		return false, errReplacing
	}
	if old, err := replica.ReadTombstone(h.cfg.DB, t.RangeID); err != nil || old.MinReplicaID >= t.MinReplicaID {
		return false, err
	}
	saved, err := replica.Load(h.cfg.DB, t.RangeID)
	if errors.Is(err, replica.ErrNoReplica) || IsDamage(err) && h.Damaged.Has(t.RangeID) {
		return true, nil
	}
	if err != nil {
		return false, err
	}
	if !bytes.Equal(saved.Descriptor.Start, t.Start) {
		return false, fmt.Errorf("%w: range %d begins at %q, not at %q", errBadRemoval, t.RangeID, saved.Descriptor.Start, t.Start)
	}
	for _, rep := range saved.Descriptor.Replicas {
		if rep.NodeId == h.cfg.NodeID && t.Allows(rep.ReplicaId) {
			return false, fmt.Errorf("%w: range %d has the later replica %d here", errBadRemoval, t.RangeID, rep.ReplicaId)
		}
	}
	r.tombstone.MinReplicaID = max(t.MinReplicaID, firstKept(saved.Descriptor, h.cfg.NodeID))
	return true, nil
}

// stopReplica stops the replica of a range that is held, and calls then in the background, or failed if the store has
// stopped. A replica in memory is closed at the end of its round, and only then is everything that it has staged in the engine.
func (h *Host) stopReplica(id uint64, then func(), failed func(error)) {
	h.Store.Post(id, replica.Stop{Heard: func(err error) {
		if errors.Is(err, store.ErrStopped) {
			failed(err)
			return
		}
		h.roster.whenUnloaded(id, func() { h.Snapshots.cfg.Background(then) })
	}})
}

// run removes the replica, which is not in memory and cannot be loaded.
func (r *removal) run() {
	h, id := r.h, r.tombstone.RangeID
	h.Snapshots.hold(id) // again: it may have begun to send a snapshot before it stopped
	err := h.Readers.Replacing(id)
	if err == nil {
		err = r.erase()
	}
	if err == nil {
		h.log.Info("removed a replica", zap.Uint64("range", id), zap.Uint64("replica", r.tombstone.MinReplicaID-1))
	}
	r.end(errors.Join(err, h.Snapshots.complete(id, err)))
}

// erase puts the tombstone in the place of the replica's rows and versions.
func (r *removal) erase() error {
	h, s := r.h, r.h.Snapshots
	// First, so that a replica whose rows are excised is one that disentangle has marked.
	exciseGroup, err := r.mayExciseGroup()
	if err != nil {
		return err
	}
	span, err := r.span()
	if err == nil && span != nil {
		*span, err = r.disentangle(*span)
	}
	if err != nil {
		return err
	}
	in, err := s.newIncoming()
	if err != nil {
		return err
	}
	in.ExciseGroup = exciseGroup
	if span != nil {
		r.endDrop = h.Eraser.sweeper.debt.beginDrop(s.cfg.Engine, *span)
	}
	err = s.cfg.Engine.Fault.Write(func() error { return in.Remove(h.cfg.DB, h.cfg.MVCC, r.tombstone, span) })
	if span != nil && errors.Is(err, snapshot.ErrPending) {
		s.hurryDeletions(r.tombstone.RangeID, *span)
	}
	if err == nil && span != nil && h.Damaged.Has(r.tombstone.RangeID) {
		if err := h.Eraser.sweeper.sweepNow(*span); err != nil {
			h.log.Warn("failed to remove the index rows of a corrupt replica", zap.Uint64("range", r.tombstone.RangeID), zap.Error(err))
		}
	}
	if err == nil && !exciseGroup && h.Damaged.Has(r.tombstone.RangeID) {
		h.log.Warn("failed to drop the Raft log of a corrupt replica; if 'damaged file' keeps appearing, "+
			"replace this node with 'etcdctl member remove' and 'etcdctl member add'", zap.Uint64("range", r.tombstone.RangeID))
	}
	return errors.Join(err, in.Discard())
}

// mayExciseGroup reports whether the replica is corrupt and its rows can be dropped from the
// tables. If they are only deleted, a corrupt block of its log makes LSM compactions fail.
func (r *removal) mayExciseGroup() (bool, error) {
	id := r.tombstone.RangeID
	if !r.h.Damaged.Has(id) {
		return false, nil
	}
	err := r.h.Snapshots.cfg.Engine.CheckExcise(durable.GroupKey(id, 0), durable.GroupKey(id+1, 0))
	if IsDamage(err) { // the block is shared with another group
		return false, nil
	}
	return err == nil, err
}

// span returns the keys of the replica, or nil if it has none. If its descriptor is unreadable, it
// has everything up to the next replica.
func (r *removal) span() (*rangepb.Span, error) {
	h, t := r.h, r.tombstone
	saved, err := replica.Load(h.cfg.DB, t.RangeID)
	switch {
	case err == nil:
		return new(saved.Descriptor.Span()), nil
	case errors.Is(err, replica.ErrNoReplica):
		return nil, nil
	case !IsDamage(err):
		return nil, err
	}
	span := rangepb.Span{Start: t.Start}
	if next, found := nearest(h.Readers.Spans(), span, true); found {
		span.End = next.Start
	}
	// That may include the keys of others whose descriptors are unreadable.
	damaged, _ := h.Damaged.List()
	unknown := slices.DeleteFunc(damaged, func(id uint64) bool { return h.Readers.Known(id) != nil })
	return &span, h.commitMarks(unknown, replica.AnyReplica, commitSynced)
}

// disentangle reserves and returns the span to erase. Other replicas in it lose their versions, so
// they must be removed from their ranges too, and are marked in case the node crashes.
func (r *removal) disentangle(own rangepb.Span) (rangepb.Span, error) {
	h, id := r.h, r.tombstone.RangeID
	e, err := h.entangled(id, own)
	if err != nil {
		return own, err
	}
	h.condemn(e, e.others...)
	for _, other := range e.others {
		if !h.Damaged.Has(other) || !h.Readers.Retired(other) || h.roster.has(other) {
			return own, fmt.Errorf("%w: %v", errEntangled, e.others)
		}
	}
	if err := h.Snapshots.spans.Widen(id, e.span, e.others); err != nil {
		return own, err
	}
	marked := e.others
	if h.Damaged.Has(id) {
		marked = append(marked, id)
	}
	return e.span, h.commitMarks(marked, replica.AnyReplica, func(b *pebble.Batch) error { return h.cfg.MVCC.DropBlocked(b, e.span.Start, e.span.End) })
}

// commitMarks stages corruption marks for a replica of each of some ranges, and has commit commit them.
func (h *Host) commitMarks(ids []uint64, replicaID uint64, commit func(*pebble.Batch) error) (err error) {
	b := h.cfg.DB.NewBatch()
	defer func() { err = errors.Join(err, b.Close()) }()
	for _, id := range ids {
		if err := replica.StageCorruptMark(b, id, replicaID); err != nil {
			return err
		}
	}
	return h.Snapshots.cfg.Engine.Fault.Write(func() error { return commit(b) })
}

func commitSynced(b *pebble.Batch) error { return b.Commit(pebble.Sync) }

func (r *removal) end(err error) {
	h, id := r.h, r.tombstone.RangeID
	if err == nil && h.Readers.Known(id) == nil {
		h.forgetReplica(id)
	}
	h.Snapshots.spans.Release(id)
	if r.endDrop != nil {
		r.endDrop()
	}
	r.done(err)
}

// dropMergedRows replaces the unreadable rows of a range that was merged away with a tombstone.
// Such a replica cannot be loaded, so nothing else writes them. Its span is unknown, so its
// versions stay until a snapshot covers them.
func (h *Host) dropMergedRows(id uint64) (err error) {
	b := h.cfg.DB.NewBatch()
	defer func() { err = errors.Join(err, b.Close()) }()
	row := replica.MergedAway(&rangepb.RangeDescriptor{RangeId: id}).Row()
	if err := errors.Join(b.DeleteRange(durable.GroupKey(id, 0), durable.GroupKey(id+1, 0), nil), b.Set(row.Key, row.Value, nil)); err != nil {
		return err
	}
	if err := h.Snapshots.cfg.Engine.Fault.Write(func() error { return b.Commit(pebble.Sync) }); err != nil {
		return err
	}
	h.forgetReplica(id)
	h.log.Info("removed the corrupt replica of a range that was merged away", zap.Uint64("range", id))
	return nil
}

// forgetReplica clears what the node remembers of a replica whose rows are gone, so that a later
// replica of the range starts clean.
func (h *Host) forgetReplica(id uint64) {
	h.Damaged.remove(id)
	h.Readers.Erased(id)
	h.Store.Revive(id)
}
