package counts

import "fmt"

// spanAnchor is the anchor of a run whose newest change is the death of a span,
// which names no key: any deletion at that revision shows it. Whoever applies such
// a change has committed all that was before it in the range.
const spanAnchor = 0

// dyingPart is the part of a run in a span that dies, whose keys have to be counted.
type dyingPart struct {
	span
	of   *Change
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
		edges := x.spanEdges(changes, rev)
		for i := range edges {
			e := &edges[i]
			var err error
			if e.live, err = e.of.Live(e.start, e.end); err != nil {
				return err
			}
		}
		if x.endSpans(changes, rev, edges) { // or else runs were split meanwhile
			return nil
		}
	}
}

// spanEdges returns the parts of runs in the spans that have to be counted.
func (x *Index) spanEdges(changes []Change, rev int64) (edges []dyingPart) {
	x.mu.RLock()
	defer x.mu.RUnlock()
	x.eachDyingLocked(changes, func(c *Change, _ *page, r *run, part span) {
		if part.start != nil && !r.knows(rev) {
			edges = append(edges, dyingPart{span: part, of: c})
		}
	})
	return edges
}

// eachDyingLocked visits the runs with keys in the spans that die, of what is valid. It passes the part of
// the run that lies in the span, or a part without start for all that the run knows, as for every distrusted run.
func (x *Index) eachDyingLocked(changes []Change, fn func(c *Change, p *page, r *run, part span)) {
	for i := range changes {
		c := &changes[i]
		valid, _ := x.mu.invalid.cut(span{c.Key, c.End})
		for _, s := range valid {
			x.mu.dir.each(s, func(p *page, r *run, end []byte) {
				switch within := r.within(s, end); {
				case within == allOf || r.distrusted():
					fn(c, p, r, span{})
				case within == someOf:
					fn(c, p, r, s.within(r.start, end))
				}
			})
		}
	}
}

// endSpans takes from each run what dies. It reports false, and changes nothing, if the edges
// are no longer those that were counted. A run that contradicts the deletion is distrusted.
func (x *Index) endSpans(changes []Change, rev int64, edges []dyingPart) (done bool) {
	x.mu.Lock()
	defer x.mu.Unlock()
	type ending struct {
		p    *page
		r    *run
		dies int64
		span span // of the deletion
	}
	var endings []ending
	n := 0
	same := true
	x.eachDyingLocked(changes, func(c *Change, p *page, r *run, part span) {
		switch {
		case r.knows(rev):
		case part.start == nil:
			endings = append(endings, ending{p, r, r.count, span{c.Key, c.End}})
		case n < len(edges) && edges[n].of == c && edges[n].equal(part):
			endings = append(endings, ending{p, r, edges[n].live, span{c.Key, c.End}})
			n++
		default:
			same = false
		}
	})
	if !same || n != len(edges) {
		return false
	}
	for _, e := range endings {
		r, p := e.r, e.p
		if e.dies == 0 && !r.distrusted() {
			continue
		}
		if r.distrusted() || rev < r.asOf || e.dies > r.count {
			x.distrustLocked(p, r, rev, fmt.Sprintf("revision %d deletes %d keys, but %d were counted at %d", rev, e.dies, r.count, r.asOf))
			continue
		}
		r.end(rev, e.dies)
		_, end, _ := x.mu.dir.locate(r)
		r.vacant = e.span.covers(span{r.start, end})
		p.count -= e.dies
		p.asOf = max(p.asOf, rev)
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
