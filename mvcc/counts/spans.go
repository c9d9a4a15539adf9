package counts

import (
	"fmt"
	"slices"
)

// spanAnchor is the anchor of a run whose newest change is the death of a span,
// which names no key: any deletion at that revision shows it. Whoever applies such
// a change has committed all that was before it in the range.
const spanAnchor = 0

// dyingPart is what a run has of a span that dies.
type dyingPart struct {
	of *Change
	p  *page
	r  *run
	// edge is the part of the run whose live keys have to be counted. It has no start if all that the run knows
	// dies, as in every distrusted run.
	edge span
	live int64
}

// applySpans applies the deaths of spans among the changes: the runs that lie in a span lose
// what they have, and of a run at an edge the keys in the span are counted. Its cost is that
// of the runs. After an error nothing has changed.
func (x *Index) applySpans(rev int64, all []Change) error {
	// Edges point into this copy, so the changes of ordinary writes stay on the stack.
	var changes []Change
	for _, c := range all {
		if c.Live != nil {
			changes = append(changes, c)
		}
	}
	if changes == nil {
		return nil
	}
	for {
		x.mu.RLock()
		edges := slices.DeleteFunc(x.dyingLocked(changes, rev), dyingPart.isWhole)
		x.mu.RUnlock()
		for i := range edges {
			e := &edges[i]
			var err error
			if e.live, err = e.of.Live(e.edge.start, e.edge.end); err != nil {
				return err
			}
		}
		if x.endSpans(changes, rev, edges) { // or else runs were split meanwhile
			return nil
		}
	}
}

func (d dyingPart) isWhole() bool { return d.edge.start == nil }

// dyingLocked lists the runs with keys in the spans that die, of what is valid and does not know rev yet.
func (x *Index) dyingLocked(changes []Change, rev int64) (parts []dyingPart) {
	for i := range changes {
		c := &changes[i]
		valid, _ := x.mu.invalid.cut(span{c.Key, c.End})
		for _, s := range valid {
			x.mu.dir.each(s, func(p *page, r *run, end []byte) {
				switch some, all := r.within(s, end); {
				case r.knows(rev):
				case all || r.distrusted():
					parts = append(parts, dyingPart{of: c, p: p, r: r, live: r.count})
				case some:
					parts = append(parts, dyingPart{of: c, p: p, r: r, edge: s.within(r.start, end)})
				}
			})
		}
	}
	return parts
}

// endSpans takes from each run what dies. It reports false, and changes nothing, if the edges
// are no longer those that were counted. A run that contradicts the deletion is distrusted.
func (x *Index) endSpans(changes []Change, rev int64, edges []dyingPart) (done bool) {
	x.mu.Lock()
	defer x.mu.Unlock()
	parts := x.dyingLocked(changes, rev)
	for i, e := range parts {
		if e.isWhole() {
			continue
		}
		if len(edges) == 0 || edges[0].of != e.of || !edges[0].edge.equal(e.edge) {
			return false
		}
		parts[i].live, edges = edges[0].live, edges[1:]
	}
	if len(edges) > 0 {
		return false
	}
	for _, e := range parts {
		switch r, p := e.r, e.p; {
		case e.live == 0 && !r.distrusted():
		case r.distrusted() || rev < r.asOf || e.live > r.count:
			x.distrustLocked(p, r, rev, fmt.Sprintf("revision %d deletes %d keys, but %d were counted at %d", rev, e.live, r.count, r.asOf))
		default:
			r.end(rev, e.live)
			_, end, _ := x.mu.dir.locate(r)
			r.vacant = span{e.of.Key, e.of.End}.covers(span{r.start, end})
			p.count -= e.live
			p.asOf = max(p.asOf, rev)
		}
	}
	return true
}

// end takes the death of keys in, whose names the run is not told.
func (r *run) end(rev, dies int64) {
	r.count -= dies
	r.hist.add(rev, -dies)
	r.steps = nil
	r.lists.dropAll()
	if rev != r.asOf {
		r.asOf, r.anchor = rev, spanAnchor
	}
	r.dirty = true
	if s := r.split; s != nil && rev > s.after {
		// What was recorded is committed by now.
		s.after, s.anchor, s.recent = rev, r.anchor, nil
	}
}
