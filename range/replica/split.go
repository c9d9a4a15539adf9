package replica

import (
	"bytes"
	"errors"
	"fmt"

	"github.com/cockroachdb/pebble/v2"

	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// applySplit makes the range end at the key of the split and begins the right range on
// this node, in one batch, which is synced (R11). The data stays where it is. A clip passes to the
// half that has its key, and ends if that is the key of the split.
func (a *applier) applySplit(b *pebble.Batch, c *command) error {
	s, held := c.split, a.staged.desc.Span()
	if err := checkSplit(a.staged, s); err != nil {
		return err
	}
	if held.Contains(s.Key) {
		right, clipped := ClipDescriptor(s.Right, held.End)
		if err := a.beginRight(b, Saved{Descriptor: right, Resolved: c.revision, Clipped: clipped}); err != nil {
			return err
		}
	}
	return a.changeSpan(b, s.Left, held.End, appliedSplit{before: held, revision: c.revision})
}

// changeSpan stages the descriptor that a split or a merge leaves, for a node that has the keys before end.
func (a *applier) changeSpan(b *pebble.Batch, desc *rangepb.RangeDescriptor, end []byte, change appliedSplit) error {
	desc, clipped := ClipDescriptor(desc, end)
	if err := stageDescriptor(b, desc, clipped); err != nil {
		return err
	}
	a.outcome.splits = append(a.outcome.splits, change)
	a.staged.desc, a.staged.clipped = desc, clipped
	a.outcome.needSync = true
	return nil
}

// beginRight stages the right replica of a split, if its descriptor lists this node.
func (a *applier) beginRight(b *pebble.Batch, right Saved) error {
	// Nobody knows in which half a marked replica's data is wrong.
	err := CheckCorruptMark(a.db, a.staged.desc, a.nodeID)
	marked := errors.Is(err, ErrCorrupt)
	if err != nil && !marked {
		return err
	}
	d := right.Descriptor
	began, err := Stage(a.db, b, a.nodeID, d, right.Resolved)
	if err != nil || !began {
		return err
	}
	if right.Clipped {
		err = stageDescriptor(b, d, true)
	}
	if err == nil && marked {
		err = StageCorruptMark(b, d.RangeId, d.ReplicaOn(a.nodeID).GetReplicaId())
	}
	if err == nil {
		a.outcome.began = append(a.outcome.began, right)
	}
	return err
}

// checkSplit checks that a split cuts the range as it is. A clipped replica knows only that the
// range ends beyond its keys.
func checkSplit(state appliedState, s *placementpb.DecidedSplit) error {
	old, left, right := state.desc, s.Left, s.Right
	span := old.Span()
	if state.clipped {
		span.End = right.End
	}
	if left.RangeId != old.RangeId || right.RangeId == old.RangeId || left.Epoch <= old.Epoch ||
		!bytes.Equal(right.Start, s.Key) || !span.Covers(old.Span()) || !span.Tiles(left.Span(), right.Span()) {
		return fmt.Errorf("split of %v at %q into %v and %v", old, s.Key, left, right)
	}
	return nil
}

// ensureBoundaries makes the counts of live keys know where the range begins and
// ends: revisions grow within a range only. It is called when a range begins and
// when its replica is loaded, both before anything new is applied to it and while
// nothing that was applied is uncommitted.
func (a *applier) ensureBoundaries(desc *rangepb.RangeDescriptor) error {
	for _, key := range [][]byte{desc.Start, desc.End} {
		if len(key) == 0 {
			continue
		}
		if err := a.mvcc.EnsureBoundary(key); err != nil {
			return fmt.Errorf("boundary %q of range %d: %w", key, desc.RangeId, err)
		}
	}
	return nil
}
