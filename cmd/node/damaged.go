package node

import (
	"context"
	"errors"
	"slices"

	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/proto/rangepb"
)

// Damaged returns the ranges whose replica on this node is damaged and not served,
// ascending, and whether there is damage that belongs to no single range. The CORRUPT
// alarm, health, the metrics and the list of ranges show it.
func (c *Core) Damaged() (ranges []uint64, outside bool) {
	ranges, _ = c.Ranges.Damaged.List()
	return ranges, c.damagedElsewhere.Load()
}

// deletionDamaged takes an error that the materialiser has met, and says whether one
// large deletion is damaged: the others do not wait for that one.
func (c *Core) deletionDamaged(err error) bool {
	ranges, ok := c.Ranges.BlockDeletion(err)
	if ok && len(ranges) == 0 {
		c.damagedOutside("a large deletion outside any local range", err)
	}
	return ok
}

// damagedOutside notes damage that belongs to no single range.
func (c *Core) damagedOutside(what string, err error) {
	c.damagedElsewhere.Store(true)
	c.log.Error("data corruption detected", zap.String("what", what), zap.Error(err))
	c.suspectIndex()
}

// tellWatchers has the damaged ranges served by other nodes, once the directory says which
// have them. The watchers of those that no other node has end.
func (c *Core) tellWatchers() {
	if c.Router == nil || c.Router.Directory() == nil {
		return // takeCut tells
	}
	dir := c.Router.Directory()
	for _, id := range c.Ranges.Damaged.Take(func(id uint64) bool { return dir.ByID(id) != nil }) {
		desc := dir.ByID(id)
		if c.Cluster.lose(desc) {
			continue
		}
		c.Watch.Damaged(desc.Start, desc.End)
	}
}

// errHeldUp: what a compaction makes garbage is not removed while a damaged range
// has not applied what came before it, or has not all events of that.
var errHeldUp = errors.New("a corrupt range blocks physical compaction")

// heldUp returns the error of a damaged range that keeps the frontier back, or that has
// a large deletion which is not written out, so that the compaction of a revision does
// not come; nil if none does.
func (c *Core) heldUp(damaged []uint64, rev int64) error {
	if c.MVCC.Forgotten() < rev {
		// Compactions that were asked for since are done together with this one.
		if err := c.Ranges.Blocked(max(rev, c.Compactor.Wanted())); err != nil {
			err.Err = errHeldUp
			return err
		}
	}
	if len(damaged) == 0 {
		return nil
	}
	if id, applied := c.Cluster.damagedBehind(); applied < rev && c.MVCC.Forgotten() < rev {
		return &rangepb.Error{Kind: rangepb.Corrupt, RangeID: id, Err: errHeldUp}
	}
	lagging := c.Frontier.Lagging()
	for _, id := range damaged {
		if _, found := slices.BinarySearch(lagging, id); found {
			return &rangepb.Error{Kind: rangepb.Corrupt, RangeID: id, Err: errHeldUp}
		}
	}
	return nil
}

// WaitCompacted waits until a compaction's garbage is removed here. It fails at once
// if a damaged range prevents that.
func (c *Core) WaitCompacted(ctx context.Context, rev int64) error {
	done := make(chan error, 1)
	c.Compactor.WhenRemoved(rev, func(err error) { done <- asCorrupt(err) })
	for {
		select {
		case err := <-done:
			return err
		default:
		}
		damaged, changed := c.Ranges.Damaged.List()
		if err := c.heldUp(damaged, rev); err != nil {
			return err
		}
		select {
		case err := <-done:
			return err
		case <-ctx.Done():
			return ctx.Err()
		case <-changed:
		}
	}
}
