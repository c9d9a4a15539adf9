package history

import (
	"fmt"
	"iter"
	"slices"
	"sort"
	"strings"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"
)

// Run is everything that was seen of one server.
type Run struct {
	Ops     []*Op
	Watches []*Watch
	// Truth is the watch over everything, from the first revision to the end.
	Truth []Event
	// Revision is the current one at the end: above the last event's if there
	// are gaps.
	Revision int64
	// Copied is the last revision that came from another cluster. No request of the run made those.
	Copied int64
	// Nor did one make the changes under ImportPrefix up to the revision ImportedThrough.
	ImportPrefix    string
	ImportedThrough int64
	// Dense: nothing failed, so revisions have no gap (history/K2).
	Dense bool
	// Leases were granted, each under an id of its own. Those with keys may end at any
	// revision.
	Leases map[int64]bool
	// LeaseLives reports whether a lease must outlive a revision. CheckLeases returns such an end only
	// if nothing else explains the history. May be nil.
	LeaseLives func(lease, revision int64) bool
	// Crashes of the server; for Linearizable. Without any, and without
	// requests of unknown fate, it expects exact revisions.
	Crashes []Crash
}

// Crash is a time without a server: from before it was killed until it served
// again.
type Crash struct {
	Down, Up int64
}

// Check returns what contradicts etcd's promises, at most a few of them.
func Check(r *Run) []error {
	_, errs := CheckLeases(r)
	return errs
}

// CheckLeases is Check. It also returns the revisions at which leases ended.
func CheckLeases(r *Run) (ended map[int64]int64, errs []error) {
	t, err := NewTruth(r.Truth)
	if err != nil {
		return nil, []error{err}
	}
	t.last = max(t.last, r.Revision)
	c := &checker{t: t, owners: map[int64]*Op{}, leases: r.Leases, ended: map[int64]int64{}}
	if r.Dense {
		c.checkDense()
	}
	c.checkAnswers(r.Ops)
	c.checkOwners(r)
	c.checkLeases()
	c.checkRealTime(r.Ops)
	for _, w := range r.Watches {
		c.checkWatch(w)
	}
	return c.ended, c.errs
}

const maxErrors = 10

type checker struct {
	t    *Truth
	errs []error
	// owners says which answered request made a revision.
	owners map[int64]*Op
	// leases of the run, and the revisions at which they ended.
	leases map[int64]bool
	ended  map[int64]int64
}

func (c *checker) failf(format string, args ...any) {
	if len(c.errs) < maxErrors {
		c.errs = append(c.errs, fmt.Errorf(format, args...))
	}
}

func (c *checker) checkDense() {
	for r := int64(2); r <= c.t.last; r++ {
		if len(c.t.events[r]) == 0 {
			c.failf("revision %d is missing though nothing failed (history/K2)", r)
		}
	}
}

// clean removes from an answer what the model does not know.
func clean(m proto.Message) proto.Message {
	m = proto.Clone(m)
	type headed interface{ GetHeader() *pb.ResponseHeader }
	if h, ok := m.(headed); ok && h.GetHeader() != nil {
		hdr := h.GetHeader()
		hdr.ClusterId, hdr.MemberId, hdr.RaftTerm = 0, 0, 0
	}
	return m
}

// checkAnswers evaluates every answered request at the revision it names and
// compares (history/K1, history/K3).
func (c *checker) checkAnswers(ops []*Op) {
	for _, o := range ops {
		if o.Outcome != OK {
			continue
		}
		rev := o.header()
		if rev > c.t.last {
			c.failf("%v: the revision was never reached; the last is %d", o, c.t.last)
			continue
		}
		if o.Compact != nil {
			if o.Compact.Revision > rev {
				c.failf("%v: compacted beyond the current revision", o)
			}
			continue
		}
		// As a write at rev: the state before it must lead to exactly the
		// events of rev.
		if o.writes() && c.owners[rev] == nil {
			answer, effects := c.t.apply(o, rev-1)
			if len(effects) > 0 && o.made(effects, c.t.events[rev]) && o.answers(answer) {
				c.owners[rev] = o
				continue
			}
		}
		// Else it changed nothing, and is a read at rev.
		answer, effects := c.t.apply(o, rev)
		if len(effects) > 0 {
			c.failf("%v: at %d it changes something: %s; but the events of %d are: %s (history/K1)", o, rev, show(effects), rev, show(c.t.events[rev]))
			continue
		}
		if !o.answers(answer) {
			c.failf("%v: at %d the answer is %v (history/K1)", o, rev, answer)
		}
	}
}

// checkOwners finds for each revision what made it: an answered request, or one with an
// unknown fate, or the end of a lease, each used once. It assumes that a lease ended too early
// only if no other assignment exists.
func (c *checker) checkOwners(run *Run) {
	m := makers{t: c.t, leases: c.leases, lives: run.knownToLive(), made: map[any]int64{}}
	for _, o := range run.Ops {
		if o.Outcome == Unknown && o.writes() {
			m.unknown = append(m.unknown, o)
		}
		if o.ordered() {
			m.answered = append(m.answered, o)
		}
	}
	var unexplained []int64
	for _, r := range c.t.from(run.Copied + 1) {
		if !run.imported(c.t.events[r]) && c.owners[r] == nil && !m.find(r, map[any]bool{}) {
			unexplained = append(unexplained, r)
		}
	}
	m.lives = func(_, _ int64) bool { return false }
	for _, r := range unexplained {
		if !m.find(r, map[any]bool{}) {
			c.failf("revision %d (%s) was made by no request", r, show(c.t.events[r]))
		}
	}
	for maker, r := range m.made { // in any order
		if lease, ok := maker.(int64); ok {
			c.ended[lease] = r
		}
	}
}

// imported reports whether the events of a revision are all the import's.
func (r *Run) imported(events []Event) bool {
	return !slices.ContainsFunc(events, func(e Event) bool {
		return e.revision() > r.ImportedThrough || !strings.HasPrefix(string(e.Kv.Key), r.ImportPrefix)
	})
}

// makers are what may have made revisions that no answered request made.
type makers struct {
	t                 *Truth
	unknown, answered []*Op
	leases            map[int64]bool
	// lives rules out the end of a lease at a revision.
	lives func(lease, revision int64) bool
	// made is the revision that each has made, as far as is known: by *Op, or the id of a
	// lease that has ended.
	made map[any]int64
}

// find finds what made a revision. Where that was taken for the maker of another one, which
// something else may have made as well, it is given back (Kuhn's algorithm for a matching).
// A maker that is free comes first: else a request would leave an earlier revision to a lease,
// which then seems to have ended too soon.
func (m *makers) find(rev int64, tried map[any]bool) bool {
	var taken []any
	for maker := range m.candidates(rev) {
		if _, ok := m.made[maker]; !ok {
			m.made[maker] = rev
			return true
		}
		taken = append(taken, maker)
	}
	for _, maker := range taken {
		if tried[maker] {
			continue
		}
		tried[maker] = true
		if m.find(m.made[maker], tried) {
			m.made[maker] = rev
			return true
		}
	}
	return false
}

// candidates yields what may have made a revision: requests, then a lease that may end there.
func (m *makers) candidates(rev int64) iter.Seq[any] {
	return func(yield func(any) bool) {
		for _, o := range m.unknown {
			if _, effects := m.t.apply(o, rev-1); o.made(effects, m.t.events[rev]) && !m.seenBefore(rev, o) && !yield(o) {
				return
			}
		}
		if lease := m.t.endOf(rev); m.leases[lease] && !m.lives(lease, rev) {
			yield(lease)
		}
	}
}

// seenBefore reports whether a revision was reached, as an answer shows, before o was asked for.
func (m *makers) seenBefore(rev int64, o *Op) bool {
	return slices.ContainsFunc(m.answered, func(a *Op) bool { return a.Return < o.Call && a.header() >= rev })
}

// checkRealTime: what was answered before a request began is below it (I3).
func (c *checker) checkRealTime(ops []*Op) {
	var answered []*Op
	for _, o := range ops {
		if o.ordered() {
			answered = append(answered, o)
		}
	}
	// Sweep the calls in order, with the highest revision returned so far.
	byCall := append([]*Op(nil), answered...)
	sort.Slice(byCall, func(i, j int) bool { return byCall[i].Call < byCall[j].Call })
	byReturn := append([]*Op(nil), answered...)
	sort.Slice(byReturn, func(i, j int) bool { return byReturn[i].Return < byReturn[j].Return })
	var low int64
	var lowOp *Op
	next := 0
	for _, o := range byCall {
		for next < len(byReturn) && byReturn[next].Return < o.Call {
			if h := byReturn[next].header(); h > low {
				low, lowOp = h, byReturn[next]
			}
			next++
		}
		rev := o.header()
		if rev < low || rev == low && c.owners[rev] == o && lowOp != o {
			c.failf("%v: revision %d, but %v had been answered with %d before it began (I3)", o, rev, lowOp, low)
		}
	}
	// And nothing is read before it was asked for.
	latest := make([]int64, len(c.t.revisions)+1) // among the first so many revisions
	for i, r := range c.t.revisions {
		if latest[i+1] = latest[i]; c.owners[r] != nil {
			latest[i+1] = max(latest[i], c.owners[r].Call)
		}
	}
	for _, o := range answered {
		if shown, _ := slices.BinarySearch(c.t.revisions, o.header()+1); o.header() <= c.t.last && latest[shown] > o.Return {
			c.failf("%v: shows a write that was asked for only at %d", o, latest[shown])
		}
	}
}

// checkWatch checks the guarantees history/W1 to history/W9 for one watcher.
func (c *checker) checkWatch(w *Watch) {
	want := c.wanted(w)
	at, promised, last := 0, int64(0), int64(0)
	for _, resp := range w.Responses {
		if resp.Progress {
			if resp.Revision < promised {
				c.failf("watch %s: progress went back from %d to %d (history/W5)", w.Name, promised, resp.Revision)
			}
			if at < len(want) && want[at].revision() <= resp.Revision {
				c.failf("watch %s: progress at %d, but %s was not sent (history/W5)", w.Name, resp.Revision, want[at])
				return
			}
			promised = resp.Revision
			continue
		}
		for i, e := range resp.Events {
			r := e.revision()
			switch {
			case r < last:
				c.failf("watch %s: %s after revision %d (history/W2)", w.Name, e, last)
				return
			case r <= promised:
				c.failf("watch %s: %s after progress at %d (history/W5)", w.Name, e, promised)
				return
			case i == 0 && r == last:
				c.failf("watch %s: revision %d in two responses (history/W4)", w.Name, r)
				return
			case r > resp.Revision:
				c.failf("watch %s: %s under the header %d", w.Name, e, resp.Revision)
			}
			last = r
			if at >= len(want) || !sameEvents([]Event{e}, want[at:at+1]) {
				expected := "nothing more"
				if at < len(want) {
					expected = want[at].String()
				}
				c.failf("watch %s from %d: got %s, want %s (history/W1, history/W3, history/W6, history/W7, history/W8)", w.Name, w.From, e, expected)
				return
			}
			if w.PrevKV {
				prev := c.t.get(string(e.Kv.Key), r-1)
				if e.PrevKv != nil && !proto.Equal(e.PrevKv, prev) {
					c.failf("watch %s: %s: prev_kv is %v, want %v (history/W9)", w.Name, e, e.PrevKv, prev)
				}
			}
			at++
		}
	}
	if w.Finished {
		for at < len(want) && want[at].revision() <= w.UpTo {
			c.failf("watch %s from %d: %s never came (history/W8)", w.Name, w.From, want[at])
			return
		}
	}
}

func (c *checker) wanted(w *Watch) []Event {
	var want []Event
	for _, r := range c.t.from(w.From) {
		for _, e := range c.t.events[r] {
			if inside(string(e.Kv.Key), w.Start, w.End) && !(e.Delete && w.NoDelete) && (e.Delete || !w.NoPut) {
				want = append(want, e)
			}
		}
	}
	return want
}
