package watch

import (
	"bytes"
	"slices"
	"sort"

	"github.com/hawser-kv/hawser/mvcc/spans"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// A remote range needs a feed only while it is watched. Without one it is *unfollowed*: each cut
// leaves its events up to m to history, so it never holds back the frontier. Whoever reads it
// asks for a replica that has resolved what was skipped (Frontier.Taken).

// demand is the frontier's record of the unfollowed ranges. Guarded by Frontier.mu.
type demand struct {
	// remote reports whether a range may be unfollowed. nil: none may.
	remote func(*rangepb.RangeDescriptor) bool
	// unfollowed has those ranges in key order, and followed the other remote ones.
	unfollowed spans.Balanced[*mark, markOrder]
	followed   map[uint64]*mark
	// skipped is the highest revision that an unfollowed range has left to history.
	skipped int64
	// early: a span was watched before the first cut.
	early bool
	ticks int
}

// markDemand is a range's part of demand.
type markDemand struct {
	// unfollowed is the range's node in demand.unfollowed, or nil.
	unfollowed *spans.Node[*mark]
	// watchedBy is a group that overlapped the range when it was last checked.
	watchedBy *group
	// (quietR, quietM) is the last cut of the range's latest long pause in writes. changed is
	// the tick at which m last changed.
	quietR, quietM int64
	changed        int
}

// quietTicks is the shortest pause that a range remembers. It outlasts a failover, which raises m
// again.
const quietTicks = 100

type markOrder struct{}

func (markOrder) Compare(a, b **mark) int    { return bytes.Compare((*a).start, (*b).start) }
func (markOrder) Refresh(*spans.Node[*mark]) {}

func (d *demand) unfollow(x *mark) {
	delete(d.followed, x.id)
	x.unfollowed, x.watchedBy = d.unfollowed.Insert(x), nil
}

func (d *demand) remove(x *mark) {
	delete(d.followed, x.id)
	if x.unfollowed != nil {
		d.unfollowed.Remove(x.unfollowed)
		x.unfollowed = nil
	}
}

// firstUnfollowed returns the first unfollowed range that overlaps a span, or nil.
func (d *demand) firstUnfollowed(s rangepb.Span) *mark {
	_, first := divide(d.unfollowed.Root(), func(x **mark) bool { return !endsAfter((*x).end, s.Start) })
	if first == nil || !endsAfter(s.End, first.Item.start) {
		return nil
	}
	return first.Item
}

// raising notes that a range's m is about to rise. before is the R of the previous cut.
func (d *demand) raising(x *mark, before int64) {
	if x.quietR == 0 || d.ticks-x.changed >= quietTicks {
		x.quietR, x.quietM = before, x.m
	}
	x.changed = d.ticks
}

// OnDemand makes the ranges for which remote is true need a feed only while they are watched.
// Call it before the first cut.
func (f *Frontier) OnDemand(remote func(*rangepb.RangeDescriptor) bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.mu.demand.remote = remote
}

// Follows reports whether the frontier waits for the feed of a range.
func (f *Frontier) Follows(rangeID uint64) bool {
	f.mu.RLock()
	defer f.mu.RUnlock()
	x := f.mu.byID[rangeID]
	return x == nil || x.unfollowed == nil
}

// CompleteAt returns up to which revision a replica of a range is known to be complete, given
// the revision that it has resolved.
func (f *Frontier) CompleteAt(rangeID uint64, resolved int64) int64 {
	f.mu.RLock()
	defer f.mu.RUnlock()
	switch x := f.mu.byID[rangeID]; {
	case x == nil:
		return resolved
	case resolved >= x.m:
		return max(resolved, f.mu.horizon.of(x.start, x.end))
	case resolved >= x.quietM:
		return max(resolved, x.quietR)
	}
	return resolved
}

// unwatchedLocked reports whether all ranges that overlap a span are unfollowed.
func (f *Frontier) unwatchedLocked(s rangepb.Span) bool {
	if len(f.mu.byID) == 0 {
		return !f.mu.demand.early
	}
	for key := s.Start; ; {
		x := f.mu.demand.firstUnfollowed(rangepb.Span{Start: key, End: s.End})
		if x == nil || bytes.Compare(x.start, key) > 0 {
			return false
		}
		if key = x.end; len(key) == 0 || !endsAfter(s.End, key) {
			return true
		}
	}
}

// skipUnfollowedLocked leaves the events of an unfollowed range to history.
func (f *Frontier) skipUnfollowedLocked(x *mark) {
	if n := f.segmentLocked(x); n != nil {
		n.Item.upTo = max(n.Item.upTo, x.m)
	} else {
		f.mu.covered.take(&rangepb.FeedChunk{Span: x.span(), After: x.m, UpTo: x.m}, nil)
	}
	f.mu.demand.skipped = max(f.mu.demand.skipped, x.m)
}

// follow makes the frontier wait for the feeds of a span. It returns the ranges that now need
// one, and the revision up to which the span's events may have been left to history.
func (f *Frontier) follow(s rangepb.Span) (ids []uint64, skipped int64) {
	f.mu.Lock()
	defer f.mu.Unlock()
	d := &f.mu.demand
	d.early = d.early || len(f.mu.byID) == 0
	for x := d.firstUnfollowed(s); x != nil; x = d.firstUnfollowed(s) {
		d.remove(x)
		d.followed[x.id] = x
		f.mu.scope.demandChanges++
		f.mu.scope.lacking = f.mu.scope.lacking || f.mu.scope.ranges != nil && !f.mu.scope.ranges[x.id]
		ids = append(ids, x.id)
	}
	return ids, d.skipped
}

// Release unfollows the remote ranges that no watcher overlaps, except those for which keep is true.
func (h *Hub) Release(keep func(rangeID uint64) bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	released := h.groups.releaseUnwatched(keep)
	if released {
		h.wake()
	}
}

// releaseUnwatched is Hub.Release, and reports whether it has unfollowed a range. Each followed range remembers one
// group, so the groups are searched only after that one has ended.
func (gs *groupSet) releaseUnwatched(keep func(rangeID uint64) bool) bool {
	marks := slices.DeleteFunc(gs.frontier.followedRemote(), func(x *mark) bool {
		return x.watchedBy != nil && x.watchedBy.members > 0 || keep(x.id)
	})
	for _, g := range gs.all {
		if len(marks) == 0 {
			return false
		}
		from := sort.Search(len(marks), func(i int) bool { return endsAfter(marks[i].end, g.start) })
		to := from
		for ; to < len(marks) && endsAfter(g.end, marks[to].start); to++ {
			marks[to].watchedBy = g // only this function uses it while a range is followed
		}
		marks = slices.Delete(marks, from, to)
	}
	ids := gs.frontier.release(marks)
	if len(ids) > 0 {
		gs.demandChanged(ids)
	}
	return len(ids) > 0
}

// Follow starts the feeds of a span without a watcher. They last until the next Release that
// does not keep them.
func (h *Hub) Follow(span rangepb.Span) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.groups.follow(span)
}

// follow is Frontier.follow, and asks for the feeds.
func (gs *groupSet) follow(s rangepb.Span) (skipped int64) {
	ids, skipped := gs.frontier.follow(s)
	if len(ids) > 0 {
		gs.demandChanged(ids)
	}
	return skipped
}

// followedRemote returns the remote ranges that are followed, in key order.
func (f *Frontier) followedRemote() (marks []*mark) {
	f.mu.RLock()
	for _, x := range f.mu.demand.followed { // in any order: sorted below
		marks = append(marks, x)
	}
	f.mu.RUnlock()
	slices.SortFunc(marks, func(a, b *mark) int { return bytes.Compare(a.start, b.start) })
	return marks
}

// release unfollows those of the ranges that no cut has replaced meanwhile, and returns them.
func (f *Frontier) release(marks []*mark) (ids []uint64) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, x := range marks {
		if f.mu.demand.followed[x.id] == x {
			f.mu.demand.unfollow(x)
			f.mu.scope.demandChanges++
			f.settleLocked(x, f.mu.horizon.of(x.start, x.end))
			ids = append(ids, x.id)
		}
	}
	return ids
}
