package counts

import (
	"bytes"
	"fmt"
	"iter"
	"math"
	"slices"
	"sort"
)

// directory says which run holds a key. Its pages, and the runs in them, are in
// the order of keys and without gaps: the first run starts at "", each ends where
// the next one starts, the last at the end of the keyspace. So every key has
// exactly one run.
//
// Who reads it holds its lock (Index.mu), who puts other runs in it holds that
// exclusively.
type directory struct {
	pages []*page
	// pageRuns bounds the runs of a page.
	pageRuns int
	// fixedBytes is that of all runs.
	fixedBytes int64
}

// newDirectory takes runs, which are in the order that a directory wants.
func newDirectory(runs []*run, pageRuns int) directory {
	return directory{pages: paged(runs, pageRuns), pageRuns: pageRuns, fixedBytes: fixedBytes(runs)}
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

// find returns the place of the run that holds key.
func (d *directory) find(key []byte) location {
	pi := d.page(key)
	return location{pi, d.pages[pi].find(key)}
}

// last returns the place of the run that holds what is just before end, which is nil or not empty.
func (d *directory) last(end []byte) location {
	if end == nil {
		return d.previous(location{page: len(d.pages)})
	}
	at := d.find(end)
	if bytes.Equal(d.at(at).start, end) {
		return d.previous(at)
	}
	return at
}

func (d *directory) at(at location) *run { return d.pages[at.page].runs[at.run] }

// next returns the following place. After the last run, its page is len(d.pages).
func (d *directory) next(at location) location {
	if at.run+1 < len(d.pages[at.page].runs) {
		return location{at.page, at.run + 1}
	}
	return location{at.page + 1, 0}
}

// previous returns the place before one that is not the first.
func (d *directory) previous(at location) location {
	if at.run > 0 {
		return location{at.page, at.run - 1}
	}
	return location{at.page - 1, len(d.pages[at.page-1].runs) - 1}
}

// locate returns where a run is and where it ends; ok is false if it has gone.
func (d *directory) locate(r *run) (at location, end []byte, ok bool) {
	if r.gone {
		return at, nil, false
	}
	if at = d.find(r.start); d.at(at) != r {
		panic(fmt.Sprintf("counts: run %q is not in its place", r.start))
	}
	return at, d.runEnd(at), true
}

// pageEnd returns where the last run of a page ends, nil for the end of the
// keyspace.
func (d *directory) pageEnd(pi int) []byte {
	if pi+1 == len(d.pages) {
		return nil
	}
	return d.pages[pi+1].runs[0].start
}

// head returns the part of s that lies in its first so many pages.
func (d *directory) head(s span, pages int) span {
	last := min(d.page(s.start)+pages, len(d.pages)) - 1
	return s.within(nil, d.pageEnd(last))
}

// runEnd returns where a run ends, nil for the end of the keyspace.
func (d *directory) runEnd(at location) []byte {
	if p := d.pages[at.page]; at.run+1 < len(p.runs) {
		return p.runs[at.run+1].start
	}
	return d.pageEnd(at.page)
}

// around returns the start of the run that holds start and the end of the one that
// holds what is just before end, which is nil or not empty.
func (d *directory) around(start, end []byte) (lo, hi []byte) {
	return d.at(d.find(start)).start, d.runEnd(d.last(end))
}

// replace puts runs, which may include it, in place of one run. It cuts the
// page if it becomes too long. Page sums are computed again.
func (d *directory) replace(at location, runs ...*run) {
	pi, p := at.page, d.pages[at.page]
	d.succeed(p.runs[at.run:at.run+1], runs)
	p.runs = slices.Replace(p.runs, at.run, at.run+1, runs...)
	if len(p.runs) <= d.pageRuns {
		p.sum()
		return
	}
	d.pages = slices.Replace(d.pages, pi, pi+1, paged(p.runs, d.pageRuns)...)
}

// replaceSpan puts runs in place of those from the one that starts at lo
// to the one that ends at hi.
func (d *directory) replaceSpan(lo, hi []byte, runs []*run) {
	from, to := d.page(lo), d.last(hi).page+1
	all := d.runsOf(from, to)
	i := slices.IndexFunc(all, func(r *run) bool { return bytes.Equal(r.start, lo) })
	j := sort.Search(len(all), func(j int) bool { return hi != nil && bytes.Compare(all[j].start, hi) >= 0 })
	d.succeed(all[i:j], runs)
	d.pages = slices.Replace(d.pages, from, to, paged(slices.Replace(all, i, j, runs...), d.pageRuns)...)
}

// runsOf returns the runs of the pages [from, to).
func (d *directory) runsOf(from, to int) (runs []*run) {
	for _, p := range d.pages[from:to] {
		runs = append(runs, p.runs...)
	}
	return runs
}

// succeed ties runs together, to be stored in place of the old ones with the same span. Only the first
// of them may be an old one.
func (d *directory) succeed(old, runs []*run) {
	d.fixedBytes += fixedBytes(runs) - fixedBytes(old)
	runs[0].tied = old[0].tied
	for _, r := range runs[1:] {
		r.tied = true
	}
	for _, r := range old {
		runs[0].inheritRows(r)
		if r != runs[0] {
			r.gone = true
			r.lists.dropAll()
		}
	}
}

// each visits the runs that overlap s, with their ends. It holds the lock of their page.
func (d *directory) each(s span, fn func(p *page, r *run, end []byte)) {
	for at := d.find(s.start); at.page < len(d.pages) && s.reaches(d.at(at).start); at = d.next(at) {
		p, r := d.pages[at.page], d.at(at)
		p.mu.Lock()
		fn(p, r, d.runEnd(at))
		p.mu.Unlock()
	}
}

// pagesIn visits the pages that overlap s, with their indexes. It holds the lock of each.
func (d *directory) pagesIn(s span) iter.Seq2[int, *page] {
	return func(yield func(int, *page) bool) {
		for pi, more := d.page(s.start), true; more && pi < len(d.pages) && s.reaches(d.pages[pi].runs[0].start); pi++ {
			p := d.pages[pi]
			p.mu.Lock()
			more = yield(pi, p)
			p.mu.Unlock()
		}
	}
}

// runsIn visits the runs of a page that overlap s, with their ends.
func (d *directory) runsIn(pi int, s span) iter.Seq2[*run, []byte] {
	return func(yield func(*run, []byte) bool) {
		p := d.pages[pi]
		for i := p.find(s.start); i < len(p.runs) && s.reaches(p.runs[i].start); i++ {
			if !yield(p.runs[i], d.runEnd(location{pi, i})) {
				return
			}
		}
	}
}

// unmergeable is the mergeWeight of a run that stays apart.
const unmergeable = math.MaxInt64 / 2

// mergeWeight is the weight of r with its removed keys. Distrusted runs are unmergeable.
func (r *run) mergeWeight() int64 {
	// A merged run stores only the history that is in memory.
	evicted := r.loaded > noHistory && r.chunks.reach(r.loaded-1)
	if r.split != nil || r.distrusted() || evicted {
		return unmergeable
	}
	return r.weight + r.removed
}

// joins reports whether r is merged into a predecessor of a mergeWeight: if both are small together, and
// r is no boundary.
func (r *run) joins(before, small int64) bool { return !r.boundary && before+r.mergeWeight() <= small }

// canMerge reports whether a run that overlaps s can be merged with a neighbour. The shared lock is enough.
func (d *directory) canMerge(s span, small int64) (can bool) {
	if at := d.find(s.start); at != (location{}) {
		s.start = d.at(d.previous(at)).start
	}
	if _, hi := d.around(s.start, s.end); hi != nil {
		s.end = d.runEnd(d.find(hi))
	}
	before := int64(unmergeable)
	d.each(s, func(_ *page, r *run, _ []byte) {
		can = can || r.joins(before, small)
		before = r.mergeWeight()
	})
	return can
}

// merge joins the mergeable runs in the pages of s and those beside them. It cuts these pages anew if
// there are too many.
func (d *directory) merge(s span, small int64) {
	from, to := max(d.page(s.start)-1, 0), len(d.pages)
	if s.end != nil {
		to = min(max(d.page(s.end), from)+2, to)
	}
	runs := d.runsOf(from, to)
	out := runs[:1]
	for _, r := range runs[1:] {
		last := out[len(out)-1]
		if !r.joins(last.mergeWeight(), small) {
			out = append(out, r)
			continue
		}
		last.takeOver(r)
		d.succeed([]*run{last, r}, []*run{last})
	}
	if len(out) < len(runs) || to-from > 1+4*len(runs)/d.pageRuns {
		d.pages = slices.Replace(d.pages, from, to, paged(out, d.pageRuns)...)
	}
}
