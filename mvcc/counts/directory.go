package counts

import (
	"bytes"
	"fmt"
	"slices"
	"sort"
)

// directory says which run holds a key. Its pages, and the runs in them, are in
// the order of keys and without gaps: the first run starts at "", each ends where
// the next one starts, the last at the end of the keyspace. So every key has
// exactly one run.
//
// A row of the engine belongs to a run of the directory, which is then stored,
// or dead has the start of its run; never both.
//
// Who reads it holds its lock (Index.mu), who puts other runs in it holds that
// exclusively.
type directory struct {
	pages []*page
	// pageRuns bounds the runs of a page.
	pageRuns int
	// dead are the starts of the stored runs that are no more.
	dead map[string]struct{}
}

// newDirectory takes runs, which are in the order that a directory wants.
func newDirectory(runs []*run, pageRuns int) directory {
	return directory{pages: paged(runs, pageRuns), pageRuns: pageRuns, dead: make(map[string]struct{})}
}

// page returns the index of the page that holds key.
func (d *directory) page(key []byte) int {
	pages := d.pages
	return sort.Search(len(pages), func(i int) bool { return bytes.Compare(pages[i].runs[0].start, key) > 0 }) - 1
}

// run returns the run that holds key, and its page.
func (d *directory) run(key []byte) (*page, *run) {
	p := d.pages[d.page(key)]
	return p, p.runs[p.find(key)]
}

// location is a run's place: page and position in it.
type location struct{ page, run int }

// locate returns where a run is and where it ends; ok is false if it has gone.
func (d *directory) locate(r *run) (at location, end []byte, ok bool) {
	if r.gone {
		return at, nil, false
	}
	at.page = d.page(r.start)
	p := d.pages[at.page]
	at.run = p.find(r.start)
	if p.runs[at.run] != r {
		panic(fmt.Sprintf("counts: run %q is not in its place", r.start))
	}
	return at, d.runEnd(at), true
}

// storedStarts returns a key of each stored run that r overlaps, in ascending order.
func (d *directory) storedStarts(r *run) [][]byte {
	_, end, _ := d.locate(r)
	starts := [][]byte{r.start}
	// In any order: they are sorted below.
	for start := range d.dead {
		if start > string(r.start) && (end == nil || start < string(end)) {
			starts = append(starts, []byte(start))
		}
	}
	slices.SortFunc(starts, bytes.Compare)
	return starts
}

// pageEnd returns where the last run of a page ends, nil for the end of the
// keyspace.
func (d *directory) pageEnd(pi int) []byte {
	if pi+1 == len(d.pages) {
		return nil
	}
	return d.pages[pi+1].runs[0].start
}

// runEnd returns where a run ends, nil for the end of the keyspace.
func (d *directory) runEnd(at location) []byte {
	if p := d.pages[at.page]; at.run+1 < len(p.runs) {
		return p.runs[at.run+1].start
	}
	return d.pageEnd(at.page)
}

// around returns the start of the run that holds start and the end of the one that
// holds what is just before end.
func (d *directory) around(start, end []byte) (lo, hi []byte) {
	_, first := d.run(start)
	lo = first.start
	if end == nil {
		return lo, nil
	}
	at := location{page: d.page(end)}
	p := d.pages[at.page]
	at.run = p.find(end)
	if bytes.Equal(p.runs[at.run].start, end) {
		return lo, p.runs[at.run].start
	}
	return lo, d.runEnd(at)
}

// replace puts runs in place of the runs [from, to) of a page and cuts the
// page if it becomes too long. Page sums are computed again.
func (d *directory) replace(pi, from, to int, runs ...*run) {
	p := d.pages[pi]
	for _, r := range p.runs[from:to] {
		if !slices.Contains(runs, r) {
			d.discard(r)
		}
	}
	d.adopt(runs)
	p.runs = slices.Replace(p.runs, from, to, runs...)
	if len(p.runs) <= d.pageRuns {
		p.sum()
		return
	}
	d.pages = slices.Replace(d.pages, pi, pi+1, paged(p.runs, d.pageRuns)...)
}

// replaceSpan puts runs in place of those from the one that starts at lo
// to the one that ends at hi.
func (d *directory) replaceSpan(lo, hi []byte, runs []*run) {
	from := d.page(lo)
	to := len(d.pages) // exclusive
	if hi != nil {
		to = sort.Search(len(d.pages), func(i int) bool { return bytes.Compare(d.pages[i].runs[0].start, hi) >= 0 })
	}
	var all []*run
	for _, p := range d.pages[from:to] {
		for _, r := range p.runs {
			switch {
			case bytes.Compare(r.start, lo) < 0:
				all = append(all, r)
			case hi == nil || bytes.Compare(r.start, hi) < 0:
				if runs != nil {
					all = append(all, runs...)
					runs = nil
				}
				d.discard(r)
			default:
				all = append(all, r)
			}
		}
	}
	d.adopt(all)
	d.pages = slices.Replace(d.pages, from, to, paged(all, d.pageRuns)...)
}

// adopt is told of runs that are part of the index now.
func (d *directory) adopt(runs []*run) {
	for _, r := range runs {
		if _, ok := d.dead[string(r.start)]; ok {
			delete(d.dead, string(r.start))
			r.stored = true // as another one, which the next checkpoint replaces
		}
	}
}

// discard is told of a run that is no longer part of the directory.
func (d *directory) discard(r *run) {
	r.gone = true
	r.lists.dropAll()
	if r.stored {
		d.dead[string(r.start)] = struct{}{}
	}
}

// eachPart visits the runs that have keys in s: with the part of the run that lies
// in s, or a part without start for all that the run knows, as for every distrusted run.
func (d *directory) eachPart(s span, fn func(p *page, r *run, part span)) {
	for pi := d.page(s.start); pi < len(d.pages); pi++ {
		p := d.pages[pi]
		for i := p.find(s.start); i < len(p.runs); i++ {
			r := p.runs[i]
			if s.end != nil && bytes.Compare(r.start, s.end) >= 0 {
				return
			}
			p.mu.Lock()
			within := r.within(s)
			if r.distrusted() {
				within = allOf
			}
			p.mu.Unlock()
			switch within {
			case allOf:
				fn(p, r, span{})
			case someOf:
				fn(p, r, s.within(r.start, d.runEnd(location{pi, i})))
			}
		}
	}
}

// merge puts neighbours together that have no more than the weight small together,
// and cuts the pages anew if there are too many. Boundaries and distrusted runs stay.
func (d *directory) merge(small int64) {
	var runs []*run
	for _, p := range d.pages {
		runs = append(runs, p.runs...)
	}
	out := runs[:1]
	for _, r := range runs[1:] {
		last := out[len(out)-1]
		if r.boundary || last.weight+r.weight > small || last.split != nil || r.split != nil || last.distrusted() || r.distrusted() {
			out = append(out, r)
			continue
		}
		last.takeOver(r)
		d.discard(r)
	}
	if len(out) == len(runs) && len(d.pages) <= 1+4*len(runs)/d.pageRuns {
		return
	}
	d.pages = paged(out, d.pageRuns)
}
