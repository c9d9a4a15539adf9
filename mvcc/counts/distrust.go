package counts

import (
	"bytes"
)

// A run that contradicts its keys is distrusted. Counts and scans read its keys instead, and it is
// neither split by size nor merged. It goes on recording the changes above its revision of doubt,
// so Verify can rebuild it from the keys up to any later revision while writes continue.

func (r *run) distrusted() bool { return r.doubt > 0 }

// reportLocked reports a mismatch in r.
func (x *Index) reportLocked(r *run, detail string) {
	_, end, _ := x.mu.dir.locate(r)
	x.host.OnMismatch(r.start, end, detail)
}

// distrustLocked gives up what r knows of revisions up to rev and up to its newest change. It reports a
// mismatch unless detail is empty.
func (x *Index) distrustLocked(p *page, r *run, rev int64, detail string) {
	if !r.distrusted() && detail != "" {
		x.reportLocked(r, detail)
	}
	r.doubt = max(r.doubt, r.asOf, rev, 1)
	r.steps, r.dirty = nil, true
	r.chunks.current = false
	r.lists.dropAll()
	p.sum()
}

// distrust is distrustLocked for a run that may have gone.
func (x *Index) distrust(r *run, detail string) {
	x.withRun(r, func(p *page, _ []byte) { x.distrustLocked(p, r, 0, detail) })
}

// Distrusted returns the spans of the distrusted runs, in key order.
func (x *Index) Distrusted() (parts []Part) {
	x.mu.RLock()
	defer x.mu.RUnlock()
	for _, s := range x.mu.dir.distrusted() {
		parts = append(parts, Part{Start: s.start, End: s.end})
	}
	return parts
}

// distrusted returns the spans of the distrusted runs, with neighbours joined.
func (d *directory) distrusted() (spans []span) {
	for pi, p := range d.pages {
		p.mu.Lock()
		for i := 0; p.distrusted && i < len(p.runs); i++ {
			r, end := p.runs[i], d.runEnd(location{pi, i})
			switch last := len(spans) - 1; {
			case !r.distrusted():
			case last >= 0 && !r.boundary && bytes.Equal(spans[last].end, r.start):
				spans[last].end = end
			default:
				spans = append(spans, span{r.start, end})
			}
		}
		p.mu.Unlock()
	}
	return spans
}

// DamageForTesting makes the run that holds key wrong, in a way that variant selects. It reports
// false if the run has nothing of that kind to damage.
func (x *Index) DamageForTesting(key []byte, variant int) bool {
	x.mu.Lock()
	defer x.mu.Unlock()
	p, r := x.mu.dir.run(key)
	if r.count <= 0 || r.distrusted() || x.mu.invalid.has(key) {
		return false
	}
	switch variant % 5 {
	case 0:
		r.count++
	case 1:
		r.count--
	case 2:
		r.count, r.hist, r.minKey, r.maxKey, r.loaded = 0, history{}, nil, nil, 0
		r.chunks.current = false
	case 3:
		r.steps = steps{{start: r.start, count: r.count + 1, asOf: r.asOf}}
	case 4:
		_, end, _ := x.mu.dir.locate(r)
		r.lists.dropAll()
		r.lists = keyLists{{span: span{r.start, end}, asOf: r.asOf, room: listRoomBytes, total: &x.listedBytes}}
	}
	r.dirty = true
	p.sum()
	return true
}
