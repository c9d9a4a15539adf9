package watch

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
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
		"bytes":             {Limits{StreamBytes: 120_000}, CreateRequest{Current: last}, []int64{11, 21, last}},
		"large batches":     {Limits{CatchUpRevisions: 10, CatchUpBytes: 60_000}, CreateRequest{Current: last}, []int64{11, 21, last}},
		"bytes of the scan": {Limits{ReadBytes: 60_000}, CreateRequest{Current: last, Fragment: true}, []int64{11, 21, last}},
		"full, and no more": {Limits{ReadBytes: 60_000, CatchUpBytes: 6000}, CreateRequest{Current: last, End: []byte("k11")}, []int64{last}},
		"rows":              {Limits{ReadRows: 10}, CreateRequest{Current: last}, []int64{11, 21, last}},
		"etcd's own cut":    {Limits{CatchUpRevisions: 10}, CreateRequest{Current: last}, []int64{last, last, last}},
		"filtered":          {Limits{CatchUpRevisions: 10}, CreateRequest{Current: last, NoDelete: true}, []int64{11, 21, last}},
		"live in etcd":      {Limits{CatchUpRevisions: 10}, CreateRequest{Current: 1}, []int64{last}},
	} {
		h, history := oneRange(c.limits, putsOf(6000, 2, last))
		s := h.newStream(func() {})
		c.request.Start = []byte("k")
		if c.request.End == nil {
			c.request.End = []byte("l")
		}
		c.request.StartRevision = 2
		s.Create(c.request)
		var headers []int64
		for _, m := range messagesOf(t, plainEncoder(), takeAll(h, history, s)...)[1:] {
			headers = append(headers, m.Header.Revision)
		}
		if !slices.Equal(headers, c.headers) {
			t.Errorf("%s: the headers have the revisions %v, want %v", name, headers, c.headers)
		}
	}
}

func TestReadsThatEndEarlyLoseNoEvent(t *testing.T) {
	const last = 60
	random := rand.New(rand.NewPCG(1, 2))
	key := func(revision int) []byte { return fmt.Appendf(nil, "k%d", revision) }
	for round := range 500 {
		limits := Limits{CatchUpBytes: 1 + random.IntN(3000), ReadBytes: 1 + random.IntN(6000), StreamBytes: 1 + random.IntN(20_000), CatchUpRevisions: 1 + random.IntN(last), ReadRows: 1 + random.IntN(last)}
		h, rows := oneRange(limits, putsOf(100, 10, last))
		s := h.newStream(func() {})
		var next, end [4]int
		for i := range next {
			next[i] = 10 + random.IntN(last-10)
			end[i] = next[i] + 1 + random.IntN(last-next[i])
			s.Create(CreateRequest{Start: key(10), End: key(end[i]), StartRevision: int64(next[i]), Current: last})
		}
		for _, m := range messagesOf(t, plainEncoder(), takeAll(h, rows, s)...) {
			for _, e := range m.Events {
				if e.Kv.ModRevision != int64(next[m.WatchId]) {
					t.Fatalf("round %d: revision %d, want %d", round, e.Kv.ModRevision, next[m.WatchId])
				}
				next[m.WatchId]++
			}
		}
		if next != end {
			t.Fatalf("round %d: the events end before %v, want %v", round, next, end)
		}
	}
}
