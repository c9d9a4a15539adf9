package catchup

import (
	"maps"
	"slices"

	"github.com/hawser-kv/hawser/proto/rangepb"
)

// Excuse names, in ascending order, the ranges that would lack a quorum even if this node were
// caught up. Their replicas cannot advance, and stopping another node takes no quorum from them.
// A node that has not reached a range when its excuse ends is behind at once, as after a start.
func (u *Tracker) Excuse(ranges []uint64) {
	u.mu.Lock()
	defer u.mu.Unlock()
	ranges = u.withMissedSplits(ranges)
	u.mu.excused = ranges
	for _, id := range slices.Sorted(maps.Keys(u.mu.skipped)) {
		if g := u.mu.skipped[id]; u.reachedLocked(g) {
			delete(u.mu.skipped, id)
		} else if _, excused := slices.BinarySearch(ranges, id); !excused {
			delete(u.mu.skipped, id)
			if u.mu.round == nil {
				u.mu.round = u.newRound()
			}
			u.mu.round.pending, u.mu.caughtUp = append(u.mu.round.pending, g), false
		}
	}
}

// withMissedSplits adds the ranges whose keys are still in the local replica of one of the given
// ranges. This node cannot get them before that replica has advanced (R11).
func (u *Tracker) withMissedSplits(lost []uint64) []uint64 {
	all := slices.Clone(lost)
	for _, id := range lost {
		held, ok := u.local.Span(id)
		if d := u.descriptor(id); !ok || d == nil || d.Span().Covers(held) {
			continue
		}
		u.cuts.Lock()
		// In any order: they are sorted below.
		for other, g := range u.cuts.ranges {
			if g.desc.Span().Overlaps(held) {
				all = append(all, other)
			}
		}
		u.cuts.Unlock()
	}
	slices.Sort(all)
	return slices.Compact(all)
}

// skipLocked sets a goal aside if its range is excused, and reports whether it is.
func (u *Tracker) skipLocked(g rangeGoal) bool {
	_, excused := slices.BinarySearch(u.mu.excused, g.desc.RangeId)
	if excused {
		u.mu.skipped[g.desc.RangeId] = g
	}
	return excused
}

// Waiting reports whether an excuse matters: a round has lasted an election timeout, or some goal
// is set aside.
func (u *Tracker) Waiting() bool {
	u.mu.Lock()
	defer u.mu.Unlock()
	r := u.mu.round
	return len(u.mu.skipped) > 0 || r != nil && len(r.pending) > 0 && r.ticks >= u.electionTicks
}

// Stalled returns the ranges of Lagging, and the excused ones that the node has not reached, in
// no particular order and perhaps repeatedly.
func (u *Tracker) Stalled() (ranges []*rangepb.RangeDescriptor) {
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.behindLocked() {
		for _, g := range u.unreachedLocked() {
			ranges = append(ranges, g.desc)
		}
	}
	for _, g := range u.mu.skipped {
		if !u.reachedLocked(g) {
			ranges = append(ranges, g.desc)
		}
	}
	return ranges
}
