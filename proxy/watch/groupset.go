package watch

// groupSet has a group for each span that is watched, and keeps the feeds of those spans running.
// Hub.mu guards it, except for demand and previous, which have their own locks.
type groupSet struct {
	frontier *Frontier
	// demandChanged is Config.DemandChanged.
	demandChanged func(rangeIDs []uint64)
	tails         *tails

	// match finds the groups by their spans. all has them in an order that depends on nothing but what was called.
	match    matcher[*group]
	all      []*group
	demand   SpanDemand
	previous PreviousDemand
}

// join puts a new or suspended watcher into the group of its span.
func (gs *groupSet) join(w *watcher) {
	gs.previous.count(w, 1) // before a new group asks for its feeds
	w.group = gs.groupOf(w.start, w.end)
	w.group.members++
	gs.tails.extend(w.group, w.pos)
}

// groupOf returns the group of a span, and makes it if there is none.
func (gs *groupSet) groupOf(start, end []byte) *group {
	if g, ok := gs.match.get(start, end); ok {
		return g
	}
	g := &group{start: start, end: end, at: len(gs.all)}
	gs.all = append(gs.all, g)
	gs.match.add(start, end, g)
	gs.demand.add(g)
	skipped := gs.follow(g.span())
	gs.tails.begin(g, skipped)
	return g
}

// leave takes a watcher out of its group, and removes the group with its last watcher. The caller then changes the
// watcher's state.
func (gs *groupSet) leave(w *watcher) {
	gs.previous.count(w, -1)
	g := w.group
	switch w.state {
	case stateIdle:
		g.idle = g.idle.without(w)
	case stateParked, stateHeldBack:
		g.parked = g.parked.without(w)
	}
	w.group = nil
	g.members--
	if g.members == 0 {
		gs.remove(g)
	}
}

// remove forgets a group without watchers. The last group takes its place.
func (gs *groupSet) remove(g *group) {
	g.unblock()
	gs.tails.discard(g)
	gs.match.remove(g.start, g.end)
	gs.demand.remove(g)
	end := len(gs.all) - 1
	gs.all[g.at] = gs.all[end]
	gs.all[g.at].at = g.at
	gs.all[end] = nil
	gs.all = gs.all[:end]
}
