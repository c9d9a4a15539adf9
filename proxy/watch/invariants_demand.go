package watch

import (
	"github.com/hawser-kv/hawser/internal/invariants"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// verifyUnfollowed checks that no watcher overlaps a range without a feed, and that a new watcher would
// look for all events of such a range in history. It does nothing if there are too many pairs.
func (gs *groupSet) verifyUnfollowed() {
	f := gs.frontier
	f.mu.RLock()
	defer f.mu.RUnlock()
	if f.mu.demand.unfollowed.Root() == nil || len(f.mu.byID)*(len(gs.all)+1) > verifiedPairs {
		return
	}
	for _, x := range f.mu.byID { // in any order: all must pass
		if x.unfollowed == nil {
			continue
		}
		if f.mu.demand.skipped < x.m {
			invariants.Failf("unfollowed: range %d has events up to %d, and new watchers read history up to %d", x.id, x.m, f.mu.demand.skipped)
		}
		for _, g := range gs.all {
			if x.span().Overlaps(rangepb.Span{Start: g.start, End: g.end}) {
				invariants.Failf("unfollowed: range %d of %v has watchers of [%q, %q)", x.id, x.span(), g.start, g.end)
			}
		}
	}
}
