package counts

import (
	"bytes"
	"slices"
	"sync"
)

// maxPageRuns bounds the runs that one lock guards, and what is walked
// when a page changed after the revision of a count.
const maxPageRuns = 128

// page is some neighbouring runs under one lock, at least one. Its count, asOf
// and dirty are always those of its runs taken together, so a count at a revision
// at or above asOf need not look at them.
type page struct {
	runs []*run // guarded by the lock of the directory

	mu    sync.Mutex // guards all below and the content of the runs
	count int64      // sum over the runs
	asOf  int64      // the newest over the runs
	dirty bool       // a run is dirty
	// distrusted says that a run is, so count is of no use.
	distrusted bool
}

// paged cuts runs into pages that have room to grow.
func paged(runs []*run, pageRuns int) []*page {
	var pages []*page
	for rest := runs; len(rest) > 0; {
		n := min(len(rest), pageRuns/2)
		p := &page{runs: slices.Clone(rest[:n])}
		p.sum()
		pages = append(pages, p)
		rest = rest[n:]
	}
	return pages
}

// find returns the index of the run that holds key, which the page holds.
func (p *page) find(key []byte) int {
	lo, hi := 0, len(p.runs) // runs[lo].start <= key < runs[hi].start
	for hi-lo > 1 {
		m := int(uint(lo+hi) >> 1)
		if bytes.Compare(p.runs[m].start, key) <= 0 {
			lo = m
		} else {
			hi = m
		}
	}
	return lo
}

// sum computes the page's fields from its runs.
func (p *page) sum() {
	p.count, p.asOf, p.dirty, p.distrusted = 0, 0, false, false
	for _, r := range p.runs {
		p.count += r.count
		p.asOf = max(p.asOf, r.asOf)
		p.distrusted = p.distrusted || r.distrusted()
		p.dirty = p.dirty || r.dirty
	}
}

// fold folds the history of one of the runs, if it has something to fold.
func (p *page) fold(r *run, c cutter) {
	if old := r.hist.oldest(); old == 0 || old > c.forgotten {
		return
	}
	c.weigh(r)
	p.dirty = p.dirty || r.dirty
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
