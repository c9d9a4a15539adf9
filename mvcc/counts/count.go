package counts

import (
	"bytes"
	"fmt"
)

// Count returns the number of keys in [start, end) that are live at rev; end nil
// is the end of the keyspace. All changes up to rev have been applied. It looks
// at the keys of one run at most at each edge, later ones at those of a step. History that is not in memory
// comes from chunks or, failing that, from the keys. ErrForgotten if rev is below the forgotten revision.
func (x *Index) Count(start, end []byte, rev int64, scan Scanner) (int64, error) {
	if end != nil && bytes.Compare(start, end) >= 0 {
		return 0, nil
	}
	var n int64
	var edges []edge
	for more := true; more; more = endBefore(start, end) {
		var m int64
		var err error
		m, edges, start, err = x.sum(span{start, end}, rev, edges)
		if err != nil {
			return 0, err
		}
		n += m
	}
	recalled, edges := x.countRecalled(edges, rev)
	n += recalled
	for _, e := range edges {
		x.maybeRecall(e, scan)
		m, err := x.look(e, rev, scan)
		if err != nil {
			return 0, err
		}
		n += m
	}
	return n, nil
}

// sumPages bounds the pages of a count for which a split of a run, and with it Apply, may have to wait.
const sumPages = 32

// sum adds up the runs in the first pages of all, up to the key next. It appends the spans that are
// left to count to edges.
func (x *Index) sum(all span, rev int64, edges []edge) (n int64, _ []edge, next []byte, err error) {
	x.mu.RLock()
	defer x.mu.RUnlock()
	if rev < x.mu.forgotten {
		return 0, nil, nil, fmt.Errorf("%w: %d is below %d", ErrForgotten, rev, x.mu.forgotten)
	}
	head := x.mu.dir.head(all, sumPages)
	pieces := []span{head}
	if len(x.mu.invalid.open) > 0 {
		var invalid []span
		pieces, invalid = x.mu.invalid.cut(head)
		for _, s := range invalid {
			edges = append(edges, edge{span: s})
		}
	}
	for _, s := range pieces {
		var m int64
		m, edges = x.mu.dir.sum(s, rev, edges)
		n += m
	}
	return n, edges, head.end, nil
}

// sum adds up the trusted runs that lie in s and appends what is left of the others to edges.
func (d *directory) sum(s span, rev int64, edges []edge) (n int64, _ []edge) {
	for pi, p := range d.pagesIn(s) {
		if s.covers(span{p.runs[0].start, d.pageEnd(pi)}) && !p.distrusted && !p.lacks(rev) {
			n += p.countAt(rev)
			continue
		}
		for r, end := range d.runsIn(pi, s) {
			switch some, all := r.within(s, end); {
			case r.distrusted() || r.lacks(rev):
				e := edge{span: s.within(r.start, end)}
				if !r.distrusted() && s.covers(span{r.start, end}) {
					e.recall = r.recall()
				}
				edges = append(edges, e)
			case all:
				n += r.countAt(rev)
			case some:
				var m int64
				m, edges = r.sumPart(s, end, rev, edges)
				n += m
			}
		}
	}
	return n, edges
}
