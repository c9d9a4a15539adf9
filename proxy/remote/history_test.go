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

func (t taken) Taken(rangepb.Span) int64               { return int64(t) }
func (taken) Received(rangepb.FeedChunk, []mvcc.Event) {}
func (taken) Loaded(rangepb.Span, int64)               {}
func (taken) HistoryGrew()                             {}

// hereHistory is the history of this node.
type hereHistory struct {
	LocalHistory
	here *node
}

func (h hereHistory) Events(pieces []rangepb.Piece, from mvcc.Place, upTo int64, limit mvcc.EventsLimit, pause func() error) (mvcc.EventsPart, error) {
	return h.here.Events(pieces, from, upTo, limit, pause)
}

func (h hereHistory) Scan(s *watch.Scan) error {
	return h.here.store.PickEventsOf([]mvcc.Access{{}}, s.After, s.UpTo, s.Previous, s.Walk, s.Take)
}

// What watchers read of several nodes, and of this one, is what one store has, in its
// order, whatever they want of it and however small the pages and windows are.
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
			stop, previous := 1+rnd.Intn(40), rnd.Intn(2) == 0
			// read repeats scans, each of which stops after some events, until it has all.
			read := func(history watch.History) (out []string) {
				for from := after; from < upTo; {
					at, first, done := int64(0), len(out), upTo
					scan := &watch.Scan{
						Spans: spans, After: from, UpTo: upTo, Bytes: 1 + rnd.Intn(8<<20), Density: float64(rnd.Intn(3) * rnd.Intn(1<<20)),
						Needs: func(mvcc.PendingSpan) bool { return true }, Previous: func(int64) bool { return previous },
						Pick: func(row mvcc.EventRow) bool {
							at = row.Revision
							return wants(row.Key) && row.Revision%3 != 0
						},
						Take: func(e mvcc.Event) error {
							out = append(out, fmt.Sprintf("%d.%d %q %v %q after %q", e.Revision, e.Sub, e.Kv.Key, e.Delete, e.Kv.Value, e.PrevKv.GetValue()))
							return nil
						},
						Stop: func(revision int64) bool {
							if revision > at && len(out) >= first+stop {
								done = revision - 1
							}
							return done < upTo
						},
					}
					must(t, history.Scan(scan))
					from = min(done, scan.UpTo)
				}
				return out
			}
			got, want := read(h), read(hereHistory{here: here})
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
		return h.readAll(last, func(mvcc.Event) error { events++; return nil })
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
	if err := h.readAll(last, func(mvcc.Event) error { events++; return nil }); err != nil || events == 0 {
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
		err := h.readAll(last, func(mvcc.Event) error { return nil })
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
	if err := h.readAll(last, func(mvcc.Event) error { return nil }); err != nil {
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
		return h.readAll(last, func(mvcc.Event) error { return nil })
	}
	if err := read(); !errors.Is(err, mvcc.ErrPending) {
		t.Errorf("while it is pending: %v", err)
	}
	writeOut(t, pending)
	must(t, read())
}

// readAll visits the history of all keys.
func (h *History) readAll(upTo int64, fn func(mvcc.Event) error) error {
	return h.pauseIfLater(h.Scan(&watch.Scan{
		Spans: []rangepb.Span{{}}, UpTo: upTo, Pick: func(mvcc.EventRow) bool { return true }, Take: fn,
		Needs: func(mvcc.PendingSpan) bool { return true }, Previous: mvcc.NoPrevious, Stop: func(int64) bool { return false },
	}))
}
