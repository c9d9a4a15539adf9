package router

import (
	"slices"
	"testing"
	"time"

	"github.com/hawser-kv/hawser/proto/placementpb"
)

// heldQueries is a sequencer and a clock that act when a test says so.
type heldQueries struct {
	Sequencer
	timers    []func()
	answers   []queryDone
	withdrawn int
	// got has the revision that each reader was told, or 0.
	got []int64
}

func (h *heldQueries) Query(_ uint64, _ []*placementpb.RangeEpoch, done func(*placementpb.QueryAnswer, error)) func() {
	h.answers = append(h.answers, done)
	return func() { h.withdrawn++ }
}

func (h *heldQueries) endWindows() {
	for _, f := range h.timers {
		f()
	}
	h.timers = nil
}

// reader returns a function that starts a read of some ranges.
func (h *heldQueries) reader(window time.Duration) func(permit, epoch uint64, ids ...uint64) (withdraw func()) {
	s := &sharedQueries{open: map[queryKey]*sharedQuery{}, cfg: &Config{
		Sequencer: h, QueryWindow: func() time.Duration { return window },
		After: func(_ time.Duration, f func()) func() { h.timers = append(h.timers, f); return nil },
	}}
	return func(permit, epoch uint64, ids ...uint64) func() {
		var ranges []*placementpb.RangeEpoch
		for _, id := range ids {
			ranges = append(ranges, &placementpb.RangeEpoch{RangeId: id, Epoch: epoch})
		}
		place := len(h.got)
		h.got = append(h.got, 0)
		return s.query(permit, ranges, func(a *placementpb.QueryAnswer, _ error) { h.got[place] = a.Revision })
	}
}

func TestReadsShareOnlyAQueryThatFollowsThem(t *testing.T) {
	h := &heldQueries{}
	read := h.reader(time.Millisecond)
	read(1, 1, 1, 2) // of several ranges, so it is made at once
	read(1, 1, 1)
	read(1, 1, 1)
	read(2, 1, 1)
	read(1, 2, 1)
	read(1, 1, 2)
	h.endWindows()
	read(1, 1, 1)
	h.endWindows()
	for i, done := range h.answers {
		done(&placementpb.QueryAnswer{Revision: int64(i + 1)}, nil)
	}
	if want := []int64{1, 2, 2, 3, 4, 5, 6}; !slices.Equal(h.got, want) {
		t.Errorf("the readers got the answers %d, want %d", h.got, want)
	}
}

func TestWithoutAWindowNoReadWaits(t *testing.T) {
	h := &heldQueries{}
	if h.reader(0)(1, 1, 1); len(h.answers) != 1 || len(h.timers) != 0 {
		t.Errorf("%d queries and %d timers", len(h.answers), len(h.timers))
	}
}

func TestASharedQueryEndsWithItsLastReader(t *testing.T) {
	h := &heldQueries{}
	read := h.reader(time.Millisecond)
	read(1, 1, 1)()
	if h.endWindows(); len(h.answers) != 0 {
		t.Fatal("a query was made for nobody")
	}
	read(1, 1, 1)()
	first, second := read(1, 1, 1), read(1, 1, 1)
	h.endWindows()
	first()
	if first(); len(h.answers) != 1 || h.withdrawn != 0 {
		t.Fatalf("%d queries, of which %d were withdrawn while a reader waits", len(h.answers), h.withdrawn)
	}
	if second(); h.withdrawn != 1 {
		t.Errorf("withdrawn %d times", h.withdrawn)
	}
}
