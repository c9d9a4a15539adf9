package remote

import (
	"errors"
	"fmt"
	"math/rand"
	"slices"
	"testing"

	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/proxy/watch"
)

// taken is a watch of which everything was taken up to a revision.
type taken int64

func (t taken) Taken(rangepb.Span) int64              { return int64(t) }
func (taken) Applied(rangepb.FeedChunk, []mvcc.Event) {}
func (taken) Loaded(rangepb.Span, int64)              {}
func (taken) HistoryGrew()                            {}

// hereHistory is the history of this node.
type hereHistory struct {
	LocalHistory
	here *node
}

func (h hereHistory) Events(pieces []rangepb.Piece, from mvcc.Place, upTo int64, limit mvcc.EventsLimit, pause func() error) (mvcc.EventsPart, error) {
	return h.here.Events(pieces, from, upTo, limit, pause)
}

func (h hereHistory) PickEventsOf(_ []rangepb.Span, after, upTo int64, pick func(mvcc.EventRow) (want, more bool), fn func(mvcc.Event) error) error {
	return h.here.store.PickEventsOf([]mvcc.Access{{}}, after, upTo, pick, fn)
}

// What watchers read of several nodes, and of this one, is what one store has, in its
// order, whatever they want of it and however small the parts are.
func TestHistoryOfSeveralNodes(t *testing.T) {
	for seed := range int64(10) {
		rnd := rand.New(rand.NewSource(seed))
		store, last := newStore(t, rnd)
		l := newLayout([]string{"", "c", "c1", "h", "m", "p", "x"}, []uint64{2}, []uint64{1, 3}, []uint64{3, 2})
		cfg := l.config(fakeWire{2: {t: t, store: store}, 3: {t: t, store: store}})
		cfg.ChunkBytes = uint32(1 + rnd.Intn(60))
		here := &node{t: t, store: store}
		cfg.Local = here
		h := &History{Feeds: newFeeds(newRanges(t, cfg), taken(last)), Here: hereHistory{here: here}}
		for round := range 40 {
			var spans []rangepb.Span
			for i := 0; round == 0 && i < maxHistoryPieces; i++ { // the later spans of a range are then joined
				spans = append(spans, rangepb.Span{Start: fmt.Appendf(nil, "%04d", i), End: fmt.Appendf(nil, "%04d+", i)})
			}
			for range 1 + rnd.Intn(5) {
				s := rangepb.Span{Start: randomKey(rnd), End: randomKey(rnd)}
				if rnd.Intn(6) == 0 {
					s.End = nil
				}
				spans = append(spans, s)
			}
			wants := func(key []byte) bool {
				return slices.ContainsFunc(spans, func(s rangepb.Span) bool { return !s.IsEmpty() && s.Contains(key) })
			}
			after := rnd.Int63n(last)
			upTo := after + rnd.Int63n(last-after+1)
			stop := 1 + rnd.Intn(40)
			read := func(pick func(func(mvcc.EventRow) (bool, bool), func(mvcc.Event) error) error) (out []string) {
				err := pick(func(row mvcc.EventRow) (want, more bool) {
					return wants(row.Key) && row.Revision%3 != 0, len(out) < stop
				}, func(e mvcc.Event) error {
					out = append(out, fmt.Sprintf("%d.%d %q %v %q", e.Revision, e.Sub, e.Kv.Key, e.Delete, e.Kv.Value))
					return nil
				})
				if err != nil {
					t.Fatal(err)
				}
				return out
			}
			got := read(func(pick func(mvcc.EventRow) (bool, bool), fn func(mvcc.Event) error) error {
				return h.pickEventsOf(spans, after, upTo, pick, fn)
			})
			want := read(func(pick func(mvcc.EventRow) (bool, bool), fn func(mvcc.Event) error) error {
				return store.PickEventsOf([]mvcc.Access{{}}, after, upTo, pick, fn)
			})
			if !slices.Equal(got, want) {
				t.Fatalf("seed %d: events of %v from %d to %d:\n%v\nwant\n%v", seed, spans, after, upTo, got, want)
			}
		}
	}
}

// A node that cannot give the history is passed over, and its watchers wait: those that ask
// again get it from another.
func TestHistoryWaitsForAnotherReplica(t *testing.T) {
	rnd := rand.New(rand.NewSource(1))
	store, last := newStore(t, rnd)
	bad, good := &node{t: t, store: store}, &node{t: t, store: store}
	bad.refuse = func(p rangepb.Piece) error { return &rangepb.Error{Kind: rangepb.Unresolved, RangeID: p.RangeID} }
	l := newLayout([]string{""}, []uint64{2, 3})
	h := &History{Feeds: newFeeds(newRanges(t, l.config(fakeWire{2: bad, 3: good})), taken(last))}
	events := 0
	read := func() error {
		return h.PickEvents(0, last, func(mvcc.EventRow) (bool, bool) { return true, true }, func(mvcc.Event) error { events++; return nil })
	}
	if err := read(); !errors.Is(err, watch.ErrLater) || events != 0 {
		t.Fatalf("%v, %d events", err, events)
	}
	if err := read(); err != nil || events == 0 {
		t.Fatalf("%v, %d events", err, events)
	}
	good.refuse = func(rangepb.Piece) error { return mvcc.ErrCompacted }
	if err := read(); !errors.Is(err, mvcc.ErrCompacted) {
		t.Fatal(err)
	}
}

// What is damaged here is read of other nodes, also of ranges that have a replica here.
func TestLostHistoryIsReadOfOthers(t *testing.T) {
	store, last := newStore(t, rand.New(rand.NewSource(1)))
	l := newLayout([]string{"", "m"}, []uint64{1, 2})
	cfg := l.config(fakeWire{2: {t: t, store: store}})
	cfg.Local = &node{t: t, store: store}
	h := &History{Feeds: newFeeds(newRanges(t, cfg), taken(last))} // A read of Here would panic.
	h.Lose()
	events := 0
	if err := h.PickEvents(0, last, func(mvcc.EventRow) (bool, bool) { return true, true }, func(mvcc.Event) error { events++; return nil }); err != nil || events == 0 {
		t.Errorf("%v, %d events", err, events)
	}
}

// Watchers of a range whose only replica is damaged end. They wait while there is another one.
func TestHistoryOfADamagedReplica(t *testing.T) {
	store, last := newStore(t, rand.New(rand.NewSource(1)))
	bad := &node{t: t, store: store, refuse: func(p rangepb.Piece) error { return &rangepb.Error{Kind: rangepb.Corrupt, RangeID: p.RangeID} }}
	for _, tt := range []struct {
		replicas []uint64
		want     error
	}{{[]uint64{2}, watch.ErrDamaged}, {[]uint64{2, 3}, watch.ErrLater}} {
		h := &History{Feeds: newFeeds(newRanges(t, newLayout([]string{""}, tt.replicas).config(fakeWire{2: bad})), taken(last))}
		err := h.PickEvents(0, last, func(mvcc.EventRow) (bool, bool) { return true, true }, func(mvcc.Event) error { return nil })
		if !errors.Is(err, tt.want) {
			t.Errorf("replicas on %v: %v, want %v", tt.replicas, err, tt.want)
		}
	}
}

// An idle range has resolved less than the revision up to which it is complete: that must
// not be asked of it.
func TestHistoryOfAnIdleRange(t *testing.T) {
	rnd := rand.New(rand.NewSource(1))
	store, last := newStore(t, rnd)
	const resolved = 50
	n := &node{t: t, store: store}
	n.refuse = func(p rangepb.Piece) error {
		if p.Resolve > resolved {
			return &rangepb.Error{Kind: rangepb.Unresolved, RangeID: p.RangeID}
		}
		return nil
	}
	l := newLayout([]string{""}, []uint64{2})
	h := &History{Feeds: newFeeds(newRanges(t, l.config(fakeWire{2: n})), taken(resolved))}
	if err := h.PickEvents(0, last, func(mvcc.EventRow) (bool, bool) { return true, true }, func(mvcc.Event) error { return nil }); err != nil {
		t.Fatal(err)
	}
}

// In a read of several nodes, the replicas here are held to the same rule as those of others.
func TestHistoryWaitsForADeletionThatIsPendingHere(t *testing.T) {
	pending, last := storeWithPendingDeletion(t)
	written, _ := storeWithPendingDeletion(t)
	writeOut(t, written)
	cfg := newLayout([]string{"", "m"}, []uint64{1}, []uint64{2}).config(fakeWire{2: {t: t, store: written}})
	here := &node{t: t, store: pending}
	cfg.Local = here
	h := &History{Feeds: newFeeds(newRanges(t, cfg), taken(last)), Here: hereHistory{here: here}, LaterPause: -1}
	read := func() error {
		return h.PickEvents(0, last, func(mvcc.EventRow) (bool, bool) { return true, true }, func(mvcc.Event) error { return nil })
	}
	if err := read(); !errors.Is(err, mvcc.ErrPending) {
		t.Errorf("while it is pending: %v", err)
	}
	writeOut(t, pending)
	must(t, read())
}

// PickEvents reads the history of all keys.
func (h *History) PickEvents(after, upTo int64, pick func(mvcc.EventRow) (want, more bool), fn func(mvcc.Event) error) error {
	return h.pickEventsOf([]rangepb.Span{{}}, after, upTo, pick, fn)
}

func (h *History) pickEventsOf(spans []rangepb.Span, after, upTo int64, pick func(mvcc.EventRow) (want, more bool), fn func(mvcc.Event) error) error {
	return h.pauseIfLater(h.Scan(&watch.Scan{
		Spans: spans, After: after, UpTo: upTo, Pick: pick, Take: fn,
		Needs: func(mvcc.PendingSpan) bool { return true }, Previous: func() bool { return false }, Stop: func(int64) bool { return false },
	}))
}
