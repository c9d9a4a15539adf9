package watch

import "github.com/hawser-kv/hawser/internal/invariants"

// dispatcher hands the frontier's news to the groups that it concerns, and rouses their watchers. It alone advances
// the view. Hub.mu guards it.
type dispatcher struct {
	view    *view
	tails   *tails
	groups  *groupSet
	catchUp *catchUp

	// visits are the groups that the current step has to look at.
	visits []*group
	// visited is how many the last step has looked at.
	visited int
}

// step takes the events and the progress of the frontier, and dispatches each group that they concern.
func (d *dispatcher) step(news *news) {
	// What the inbox has shed is measured by what was dispatched, so by the view as it was.
	d.drain(&news.inbox)
	if invariants.Enabled {
		d.verifyGroups()
	}
	d.view.learn(news, d.visit)
	for _, g := range d.visits {
		g.visiting = false
		d.dispatch(g)
	}
	d.visited = len(d.visits)
	clear(d.visits)
	d.visits = d.visits[:0]
}

// drain moves what was applied into the buffer and into the groups that want it.
func (d *dispatcher) drain(in *inbox) {
	if in.missing.upTo > 0 {
		d.lose(in.missing)
	}
	if len(in.omitted) > 0 {
		d.loseOmitted(in.omitted)
	}
	for i := range in.events {
		e := newEvent(&in.events[i].Event)
		e.remote = in.events[i].remote
		kept := d.tails.buffer.add(e)
		switch {
		case !kept:
		case e.span: // rare
			for _, g := range d.groups.all {
				if g.concerns(e) {
					d.give(g, e)
				}
			}
		default:
			d.groups.match.each(e.kv.Key, func(g *group) { d.give(g, e) })
		}
	}
}

// give hands a group an event of its span that was applied just now.
func (d *dispatcher) give(g *group, e *event) {
	if e.revision > g.floor {
		d.tails.hold(g, e)
		d.visit(g)
	}
}

// visit has the step look at a group.
func (d *dispatcher) visit(g *group) {
	if !g.visiting {
		g.visiting = true
		d.visits = append(d.visits, g)
	}
}

// dispatch moves what is complete to a group's tail, rouses the idle watchers that want some of it, and has the group
// wait for the rest.
func (d *dispatcher) dispatch(g *group) {
	complete := d.view.completeFor(g)
	due := d.tails.advance(g, complete)
	if len(due) > 0 {
		rouseFor(g, due)
	}
	if g.blocked == nil || g.threshold <= complete {
		d.catchUp.unpark(g)
	}
	d.view.block(g)
}

// rouseFor rouses the idle watchers of a group that want some of the events that its tail has just gained.
func rouseFor(g *group, due []*event) {
	var puts, deletes bool
	for _, e := range due {
		puts = puts || !e.delete
		deletes = deletes || e.delete
	}
	first, last := due[0], due[len(due)-1]
	g.rouse(first.revision-1, func(w *watcher) bool {
		if w.wantsKind(first.delete) && w.lacks(first) {
			w.hole = first.revision // It does not wait for its sender, because a compaction may follow.
		}
		return (puts && !w.noPut || deletes && !w.noDelete) && w.pos < last.revision
	})
}

// lose leaves the events of a gap to history, in the groups that have not had them.
func (d *dispatcher) lose(missing gap) {
	d.tails.noteLost(missing.upTo)
	for _, g := range d.groups.all {
		if missing.span.Overlaps(g.span()) {
			d.loseIn(g, missing.upTo)
		}
	}
}

// loseIn leaves a group's events up to a revision to history, unless it has had them.
func (d *dispatcher) loseIn(g *group, upTo int64) {
	complete := d.view.completeFor(g)
	if complete >= upTo {
		return
	}
	d.tails.raiseFloor(g, upTo)
	g.rouse(complete, func(w *watcher) bool { return w.pos < g.floor })
	d.view.block(g)
}
