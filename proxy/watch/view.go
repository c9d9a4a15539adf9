package watch

import (
	"container/heap"
	"math"
)

// news is what has changed in a frontier since the hub has asked last. The hub reads it without the frontier's lock.
type news struct {
	// The inbox has the events of all that the rest calls complete.
	inbox
	horizon  horizon
	followed int64
	// gone are the ranges that a cut has replaced or removed, and moved those that are new or have another completeness.
	gone  []*mark
	moved []rangeNews
}

type rangeNews struct {
	of       *mark
	complete int64
}

// tellLocked puts a range among the news.
func (f *Frontier) tellLocked(x *mark) {
	if !x.told {
		x.told, f.mu.news = true, append(f.mu.news, x)
	}
}

// takeNews returns what has changed since it was called last.
func (f *Frontier) takeNews() news {
	f.mu.Lock()
	defer f.mu.Unlock()
	n := news{inbox: f.mu.inbox, horizon: f.mu.horizon, followed: f.followedHorizonLocked()}
	for _, x := range f.mu.news {
		if f.mu.byID[x.id] == x {
			n.moved = append(n.moved, rangeNews{x, x.tile.Item.complete})
		} else if x.known {
			n.gone = append(n.gone, x)
		}
		x.told, x.known = false, true
	}
	clear(f.mu.news)
	f.mu.inbox, f.mu.news = inbox{limit: n.limit}, f.mu.news[:0]
	return n
}

// view is what a hub knows of its frontier: how it was when the events were last taken
// out of the inbox. So everything that it calls complete is in the tails of the groups. Hub.mu guards it.
type view struct {
	horizon horizon
	// followed is the horizon of the ranges that bring events.
	followed int64
	tiles    tiling
	// ahead are the groups that wait for a newer revision, and unscoped those that wait for a whole cut.
	ahead, unscoped blockedGroups
	// version counts the changes.
	version uint64
}

// complete returns the revision up to which [start, end) is complete.
func (v *view) complete(start, end []byte) int64 {
	return v.tiles.complete(start, end, v.horizon.of(start, end))
}

// completeFor returns the revision up to which the span of a group is complete. It never falls, although the
// view's does when a range is merged with one that lags.
func (v *view) completeFor(g *group) int64 {
	version := v.version + 1 // a new group has 0
	if g.completeVersion != version {
		g.complete = max(g.complete, v.complete(g.start, g.end))
		g.completeVersion = version
	}
	return g.complete
}

// block has a group wait for what keeps its next event, or its parked watchers, back.
func (v *view) block(g *group) {
	threshold := int64(math.MaxInt64)
	if len(g.waiting) > 0 {
		threshold = g.waiting[0].revision
	}
	if len(g.parked) > 0 {
		threshold = min(threshold, v.completeFor(g)+1)
	}
	g.unblock()
	if threshold == math.MaxInt64 {
		return
	}
	g.threshold = threshold
	switch {
	case v.horizon.revision < threshold:
		g.blocked = &v.ahead
	case v.horizon.of(g.start, g.end) < threshold:
		g.blocked = &v.unscoped
	default:
		g.blocked = &leastOf(v.tiles.tiles.Root(), g.start, g.end).Item.blocked
	}
	heap.Push(g.blocked, g)
}

// fed returns the revision up to which no feed brings a further event.
func (v *view) fed() int64 { return v.tiles.complete(nil, nil, v.followed) }

// learn takes news. It calls release for every group whose wait has an end.
func (v *view) learn(news *news, release func(*group)) {
	v.version++
	if news.horizon.whole > v.horizon.whole {
		v.unscoped.releaseAll(release)
	}
	v.horizon, v.followed = news.horizon, news.followed
	v.ahead.release(v.horizon.revision, release)
	for _, x := range news.gone {
		x.viewed.Item.blocked.releaseAll(release)
		v.tiles.tiles.Remove(x.viewed)
	}
	for _, m := range news.moved {
		x := m.of
		if x.viewed == nil {
			x.viewed = v.tiles.add(x.id, x.start, x.end)
		}
		if x.viewed.Item.complete != m.complete {
			v.tiles.set(x.viewed, m.complete)
		}
		x.viewed.Item.blocked.release(m.complete, release)
	}
}
