package counts

import (
	"bytes"
	"cmp"
	"math"
	"slices"
	"sort"
)

const (
	// runSteps is into how many steps a full run is cut.
	runSteps = 32
	// maxStepNames bounds the bytes of the keys that one look adds: very long ones are not
	// worth it.
	maxStepNames = 16 << 10
)

// steps cut a run into smaller parts, in key order, the first from the start of the run
// on; none is one unknown step. A count that begins or ends inside of the run looks at the
// keys of a step instead of those of the run. What steps know comes from earlier looks, and
// they may be dropped at any time.
type steps []step

// step is the keys from its start to that of the next one.
type step struct {
	start []byte
	count int64 // live keys; unknownCount if nobody has looked
	asOf  int64 // the count is that of this revision and of all later ones
}

const unknownCount = -1

// edge is a part of a run whose keys have to be looked at for a count.
type edge struct {
	span
	learn *run // the run, if it does not know yet what the look will show
	// recall is set if the edge is a whole run, and is here only because its history is not in memory.
	recall *recall
}

// find returns the index of the step that holds key.
func (s steps) find(key []byte) int {
	return sort.Search(len(s), func(i int) bool { return bytes.Compare(s[i].start, key) > 0 }) - 1
}

// all returns the span of a step; end is where the run ends.
func (s steps) all(i int, end []byte) span {
	if i+1 < len(s) {
		end = s[i+1].start
	}
	return span{s[i].start, end}
}

// apply takes in that a key came to life or died. A step that has more keys than most is
// unknown again, so that the next look cuts it.
func (s steps) apply(key []byte, rev, delta, most int64) {
	if len(s) == 0 {
		return
	}
	t := &s[s.find(key)]
	if t.count == unknownCount {
		return
	}
	t.asOf = rev
	if t.count += delta; t.count > most {
		t.count = unknownCount
	}
}

// sumPart adds up the steps of r that lie in s and appends what is left of the run to
// edges. end is that of the run. s is clipped to the run first, because steps may date from a
// time when the run was longer.
func (r *run) sumPart(s span, end []byte, rev int64, edges []edge) (n int64, _ []edge) {
	s = s.within(r.start, end)
	if r.countAt(rev) == 0 {
		return 0, edges
	}
	learn := r
	if r.asOf > rev {
		learn = nil // the look will not show the newest state
	}
	if len(r.steps) == 0 {
		return 0, append(edges, edge{span: s, learn: learn})
	}
	before := len(edges)
	for i := max(r.steps.find(s.start), 0); i < len(r.steps) && s.reaches(r.steps[i].start); i++ {
		t, all := &r.steps[i], r.steps.all(i, end)
		e := edge{span: s.within(all.start, all.end)}
		switch {
		case t.count == unknownCount:
			e.learn = learn
		case t.asOf <= rev && e.equal(all):
			n += t.count
			continue
		}
		if last := len(edges) - 1; last >= before && edges[last].learn == e.learn && bytes.Equal(edges[last].end, e.start) {
			edges[last].end = e.end
			continue
		}
		edges = append(edges, e)
	}
	return n, edges
}

// look counts the keys of an edge and lets its run learn what it saw.
func (x *Index) look(e edge, rev int64, scan Scanner) (int64, error) {
	if e.learn == nil || rev == math.MaxInt64 { // the keys may lack what the run has
		return scan.CountAt(e.start, e.end, rev, 0, nil)
	}
	every := x.stepKeys()
	seen, names := steps{{start: e.start}}, 0
	n, err := scan.CountAt(e.start, e.end, rev, every, func(key []byte) {
		if names += len(key); names <= maxStepNames {
			seen[len(seen)-1].count = every
			seen = append(seen, step{start: slices.Clone(key)})
		}
	})
	if err == nil && n >= every && names <= maxStepNames {
		seen[len(seen)-1].count = n - every*int64(len(seen)-1)
		x.learn(e, rev, seen)
		x.chargeSteps(e.learn, seen)
	}
	return n, err
}

func (x *Index) stepKeys() int64 { return max(cmp.Or(int64(x.opts.StepKeys), x.runKeys/runSteps), 1) }

// learn puts what was seen of an edge at a revision into its run, if the run has not
// changed since.
func (x *Index) learn(e edge, rev int64, seen steps) {
	r := e.learn
	x.withRun(r, func(_ *page, end []byte) {
		if !endBefore(end, e.end) && r.asOf <= rev && !r.distrusted() {
			r.learn(e.span, end, seen)
		}
	})
}

// learn replaces the steps of a part of r by those that were seen there. end is that of the run.
func (r *run) learn(e span, end []byte, seen steps) {
	for i := range seen {
		seen[i].asOf = r.asOf
	}
	old := r.steps
	if len(old) == 0 {
		old = steps{{start: r.start, count: unknownCount}}
	}
	// What is known of the steps at both ends of the edge is lost: nothing, mostly.
	from := old.find(e.start)
	to := from
	for to+1 < len(old) && (e.end == nil || bytes.Compare(old[to+1].start, e.end) < 0) {
		to++
	}
	var cut steps
	if bytes.Compare(old[from].start, e.start) < 0 {
		cut = append(cut, step{start: old[from].start, count: unknownCount})
	}
	cut = append(cut, seen...)
	if endBefore(e.end, old.all(to, end).end) {
		cut = append(cut, step{start: e.end, count: unknownCount})
	}
	r.steps = slices.Concat(old[:from], cut, old[to+1:])
}
