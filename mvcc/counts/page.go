package counts

import (
	"bytes"
	"slices"
	"sort"
	"sync"
)

// maxPageRuns bounds the runs that one lock guards, and what is walked
// when a page changed after the revision of a count.
const maxPageRuns = 128

// page is some neighbouring runs under one lock, at least one. Its count and
// asOf are always those of its runs taken together, so a count at a revision
// at or above asOf need not look at them.
type page struct {
	runs []*run // guarded by the lock of the directory

	mu    sync.Mutex // guards all below and the content of the runs
	count int64      // sum over the runs
	asOf  int64      // the newest over the runs
	// loaded is at least that of each run.
	loaded int64
	// distrusted says that a run is, so count is of no use.
	distrusted bool
	// removed says that a run may have removed keys.
	removed bool
}

// paged cuts runs into pages that have room to grow.
func paged(runs []*run, pageRuns int) []*page {
	var pages []*page
	for chunk := range slices.Chunk(runs, pageRuns/2) {
		p := &page{runs: slices.Clone(chunk)}
		p.sum()
		pages = append(pages, p)
	}
	return pages
}

// find returns the index of the run that holds key, or 0 if the page begins after it.
func (p *page) find(key []byte) int {
	return sort.Search(len(p.runs)-1, func(i int) bool { return bytes.Compare(p.runs[i+1].start, key) > 0 })
}

// sum computes the page's fields from its runs.
func (p *page) sum() {
	p.count, p.asOf, p.loaded, p.distrusted = 0, 0, 0, false
	p.removed = false
	for _, r := range p.runs {
		p.count += r.count
		p.asOf = max(p.asOf, r.asOf)
		p.distrusted = p.distrusted || r.distrusted()
		p.loaded = max(p.loaded, r.loaded)
		p.removed = p.removed || r.removed > 0
	}
}

// lacks reports whether a run may lack the history for a count at rev.
func (p *page) lacks(rev int64) bool {
	return rev < p.loaded && slices.ContainsFunc(p.runs, func(r *run) bool { return r.lacks(rev) })
}

func (p *page) countAt(rev int64) int64 {
	if p.asOf <= rev {
		return p.count
	}
	var n int64
	for _, r := range p.runs {
		n += r.countAt(rev)
	}
	return n
}
