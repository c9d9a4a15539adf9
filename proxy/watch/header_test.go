package watch

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/hawser-kv/hawser/mvcc"
)

// Some clients resume after the header's revision. It may run ahead of the events only where etcd's does.
func TestACutResponseClaimsOnlyWhatItDelivers(t *testing.T) {
	const last = 31
	for name, c := range map[string]struct {
		limits  Limits
		request CreateRequest
		headers []int64
	}{
		"uncut":             {Limits{}, CreateRequest{Current: last}, []int64{last}},
		"bytes":             {Limits{CatchUpBytes: 60_000}, CreateRequest{Current: last}, []int64{11, 21, last}},
		"bytes of the scan": {Limits{ReadBytes: 60_000}, CreateRequest{Current: last, Fragment: true}, []int64{11, 21, last}},
		"full, and no more": {Limits{CatchUpBytes: 6000}, CreateRequest{Current: last, End: []byte("k11")}, []int64{last}},
		"rows":              {Limits{ReadRows: 10}, CreateRequest{Current: last}, []int64{11, 21, last}},
		"etcd's own cut":    {Limits{CatchUpRevisions: 10}, CreateRequest{Current: last}, []int64{last, last, last}},
		"filtered":          {Limits{CatchUpRevisions: 10}, CreateRequest{Current: last, NoDelete: true}, []int64{11, 21, last}},
		"live in etcd":      {Limits{CatchUpRevisions: 10}, CreateRequest{Current: 1}, []int64{11, 21, last}},
	} {
		h, history := oneRange(c.limits, putsOf(6000, 2, last))
		s := h.NewStream(func() {})
		c.request.Start = []byte("k")
		if c.request.End == nil {
			c.request.End = []byte("l")
		}
		c.request.StartRevision = 2
		s.Create(c.request)
		runTasks(h, history)
		var headers []int64
		for _, r := range s.Take()[1:] {
			headers = append(headers, r.Revision)
		}
		if !slices.Equal(headers, c.headers) {
			t.Errorf("%s: the headers have the revisions %v, want %v", name, headers, c.headers)
		}
	}
}

// rowPages is a remote history with one row in each page.
type rowPages struct {
	History
}

func (p rowPages) Scan(s *Scan) error {
	paged := *s
	paged.Pick = func(row mvcc.EventRow) (want, more bool) {
		if s.Stop(row.Revision) {
			return false, false
		}
		return s.Pick(row)
	}
	return p.History.Scan(&paged)
}

func TestTheLastHeaderNamesTheCurrentRevision(t *testing.T) {
	const last = 19
	for name, c := range map[string]struct {
		limits  Limits
		remote  bool
		ends    []string // of the watchers, which begin at k10
		headers [][]int64
	}{
		"another rider is full":  {Limits{CatchUpBytes: 12_000}, false, []string{"k11", "l"}, [][]int64{{last}, {15, 17, last}}},
		"another rider has more": {Limits{CatchUpBytes: 12_000}, false, []string{"k17", "l"}, [][]int64{{15, last}, {15, 17, last}}},
		"full at a page's end":   {Limits{CatchUpBytes: 12_000}, true, []string{"k16"}, [][]int64{{last}}},
		"bytes after a batch":    {Limits{CatchUpBytes: 12_000, CatchUpRevisions: 4}, false, []string{"l"}, [][]int64{{last, 15, 17, last}}},
	} {
		h, rows := oneRange(c.limits, append(putsOf(1, 10, 13), putsOf(6000, 14, last)...))
		var history History = rows
		if c.remote {
			history = rowPages{rows}
		}
		s := h.NewStream(func() {})
		for _, end := range c.ends {
			s.Create(CreateRequest{Start: []byte("k10"), End: []byte(end), StartRevision: 10, Current: last})
		}
		runTasks(h, history)
		headers := make([][]int64, len(c.ends))
		for _, r := range s.Take() {
			if !r.Created {
				headers[r.WatchID] = append(headers[r.WatchID], r.Revision)
			}
		}
		if !slices.EqualFunc(headers, c.headers, slices.Equal) {
			t.Errorf("%s: the headers have the revisions %v, want %v", name, headers, c.headers)
		}
	}
}

func TestALookaheadLosesNoEvent(t *testing.T) {
	const last = 60
	random := rand.New(rand.NewPCG(1, 2))
	key := func(revision int) []byte { return fmt.Appendf(nil, "k%d", revision) }
	for round := range 500 {
		limits := Limits{CatchUpBytes: 1 + random.IntN(3000), CatchUpRevisions: 1 + random.IntN(last), ReadRows: 1 + random.IntN(last)}
		h, rows := oneRange(limits, putsOf(100, 10, last))
		s := h.NewStream(func() {})
		var next, end [4]int
		for i := range next {
			next[i] = 10 + random.IntN(last-10)
			end[i] = next[i] + 1 + random.IntN(last-next[i])
			s.Create(CreateRequest{Start: key(10), End: key(end[i]), StartRevision: int64(next[i]), Current: last})
		}
		runTasks(h, []History{rows, rowPages{rows}}[round%2])
		for _, r := range s.Take() {
			events, _ := r.Events(nil) // After an error, events are missing.
			for _, e := range events {
				if e.Kv.ModRevision != int64(next[r.WatchID]) {
					t.Fatalf("round %d: revision %d, want %d", round, e.Kv.ModRevision, next[r.WatchID])
				}
				next[r.WatchID]++
			}
		}
		if next != end {
			t.Fatalf("round %d: the events end before %v, want %v", round, next, end)
		}
	}
}
