package watch

import (
	"slices"
	"testing"

	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// write gives the hub of oneRange some events, and makes them complete.
func (h *Hub) write(events []mvcc.Event) {
	h.arrive(events)
	h.completeUpTo(events[len(events)-1].Revision)
}

func (h *Hub) completeUpTo(revision int64) {
	h.frontier.Cut(&placementpb.Cut{Revision: revision, Marks: []*placementpb.Mark{{RangeId: 1, Revision: revision}}})
	h.frontier.Resolved(1, revision)
	h.Step()
}

// tailRun is a hub with one range, and what has been written to it.
type tailRun struct {
	*Hub
	t       *testing.T
	history *fakeHistory
	last    int
}

func newTailRun(t *testing.T, limits Limits, revisions int) *tailRun {
	r := &tailRun{t: t, last: 1 + revisions}
	r.Hub, r.history = oneRange(limits, putsOf(1000, 2, r.last))
	return r
}

func (r *tailRun) put(n int) {
	events := putsOf(1000, r.last+1, r.last+n)
	r.last += n
	r.history.events = append(r.history.events, events...)
	r.write(events)
}

// reader is a stream with one watcher of everything.
type reader struct {
	*Stream
	t        *testing.T
	next     int64
	progress int
}

func (r *tailRun) watch(from int) *reader {
	s := r.newStream(func() {})
	s.Create(CreateRequest{Start: []byte("k"), End: []byte("l"), StartRevision: int64(from), Current: int64(r.last)})
	return &reader{Stream: s, t: r.t, next: int64(from)}
}

// read takes once, and checks that no event is left out.
func (r *reader) read() {
	r.t.Helper()
	for _, resp := range r.Take() {
		if !resp.Created && !resp.HasEvents() {
			r.progress++
		}
		for _, e := range resp.events {
			if e.revision != r.next {
				r.t.Fatalf("got revision %d, want %d", e.revision, r.next)
			}
			r.next++
		}
	}
	r.Drained()
}

// Much more is written during each read of history than the hub would keep without a reader.
func TestAWatcherRejoinsWhileWritesGoOn(t *testing.T) {
	for _, back := range []int{10, 2000} {
		r := newTailRun(t, Limits{BufferBytes: 4 << 20, StreamBytes: 400_000, SearchedEvents: 8}, 2000)
		live := r.watch(r.last + 1)
		late := r.watch(r.last + 1 - back)
		for reads := 0; ; reads++ {
			task, ok := r.catchUp.nextTask()
			if !ok {
				break
			}
			if reads > 1+back/100 {
				t.Fatalf("after %d reads the watcher is at %d of %d", reads, late.next, r.last)
			}
			r.put(150)
			r.catchUp.taskDone(task, task.Run(r.history))
			live.read()
			live.read()
			late.read()
		}
		reads := r.catchUp.reads
		for range 100 {
			r.put(10)
			live.read()
			late.read()
		}
		late.RequestProgress(int64(r.last))
		late.read()
		if _, behind := r.Watchers(); behind != 0 || r.catchUp.reads != reads || late.next != int64(r.last)+1 || late.progress != 1 {
			t.Errorf("%d back: %d are behind, at %d of %d with %d answers, after %d more reads", back, behind, late.next, r.last, late.progress, r.catchUp.reads-reads)
		}
		if r.tails.buffer.n > 8 {
			t.Errorf("%d back: %d events stay that nobody needs", back, r.tails.buffer.n)
		}
	}
}

func TestABurstSendsNoReaderToHistory(t *testing.T) {
	r := newTailRun(t, Limits{StreamBytes: 100_000}, 1)
	s := r.watch(r.last + 1)
	r.put(10_000)
	for s.next <= int64(r.last) {
		if s.read(); len(r.catchUp.queue) > 0 {
			t.Fatalf("at %d the watcher needs history", s.next)
		}
		r.put(1)
		s.read()
	}
}

func TestARecentStartNeedsNoHistory(t *testing.T) {
	r := newTailRun(t, Limits{}, 1)
	r.newStream(func() {}).Create(CreateRequest{Start: []byte("other"), Current: int64(r.last)})
	r.put(100)
	for _, back := range []int{10, 50, 20} {
		s := r.watch(r.last - back)
		if s.read(); s.next != int64(r.last)+1 || len(r.catchUp.queue) > 0 {
			t.Errorf("%d back: at %d of %d, and %d wait for history", back, s.next, r.last, len(r.catchUp.queue))
		}
	}
}

func TestTheTailStopsWaitingForAStoppedStream(t *testing.T) {
	limits := Limits{StreamBytes: 100_000, SearchedEvents: 20, BufferBytes: 4 << 20}
	r := newTailRun(t, limits, 1)
	stopped := r.watch(r.last + 1)
	for range 500 {
		if r.put(10); r.tails.bytes() > (stoppedAfter+1)*limits.StreamBytes {
			t.Fatalf("at %d the hub keeps %d bytes", r.last, r.tails.bytes())
		}
	}
	if _, behind := r.Watchers(); behind != 1 || stopped.bytes > responseOverhead || r.tails.buffer.n > 20 {
		t.Errorf("%d are behind, %d bytes are queued and %d events kept", behind, stopped.bytes, r.tails.buffer.n)
	}
	for range 200 {
		stopped.read()
		runTasks(r.Hub, r.history)
	}
	if stopped.next != int64(r.last)+1 {
		t.Errorf("once it reads, it comes to %d of %d", stopped.next, r.last)
	}
}

func TestAGapConcernsOnlyItsSpan(t *testing.T) {
	h := manyRanges(2, Limits{})
	s := h.newStream(func() {})
	s.Create(CreateRequest{Start: []byte("r00000/"), Current: 1})
	s.Create(CreateRequest{Start: []byte("r00001/"), Current: 1})
	h.put(0, 2, true)
	h.put(1, 3, false)
	h.Skip(rangepb.Span{Start: startOf(1)}, 3)
	h.Step()
	if got := taken(s); len(got[0]) != 1 || len(h.catchUp.queue) != 1 || h.catchUp.queue[0].id != 1 {
		t.Errorf("got %v, and %d watchers read history", got, len(h.catchUp.queue))
	}
}

func TestALiveWatcherReadsOnlyItsGap(t *testing.T) {
	r := newTailRun(t, Limits{}, 1)
	s := r.watch(r.last + 1)
	r.history.events = append(r.history.events, putsOf(1, 3, 4)...)
	r.last = 4
	r.Skip(rangepb.Span{}, 4)
	r.put(100)
	runTasks(r.Hub, r.history)
	if s.read(); s.next != int64(r.last)+1 || r.catchUp.readRows != 2 {
		t.Errorf("at %d of %d, after %d rows of history", s.next, r.last, r.catchUp.readRows)
	}
}

// A previous version that another node did not send would take a round trip. History brings all at once.
func TestRemoteEventsWithoutPreviousVersionsAreReadAgain(t *testing.T) {
	h, _ := oneRange(Limits{}, putsOf(1, 2, 2))
	s := h.newStream(func() {})
	for _, prevKV := range []bool{false, true} {
		s.Create(CreateRequest{Start: []byte("k"), End: []byte("l"), Current: 2, PrevKV: prevKV})
	}
	events := putsOf(1, 3, 5)
	events[0].Kv.CreateRevision = 3
	h.frontier.mu.inbox.add(events, true)
	h.completeUpTo(5)
	if got := taken(s); len(got[0]) != 3 || !slices.Equal(got[1], []string{"3 k3"}) {
		t.Errorf("from the tail: %v", got)
	}
	runTasks(h, &fakeHistory{events: events})
	if got := taken(s); len(got[0]) != 0 || !slices.Equal(got[1], []string{"4 k4", "5 k5"}) {
		t.Errorf("from history: %v", got)
	}
}

func TestALiveWatcherGoesOnBesideOneThatFillsTheStream(t *testing.T) {
	r := newTailRun(t, Limits{StreamBytes: 20_000}, 1000)
	s := r.newStream(func() {})
	s.Create(CreateRequest{Start: []byte("k"), End: []byte("l"), StartRevision: 2, Current: int64(r.last)})
	s.Create(CreateRequest{Start: []byte("k"), End: []byte("l"), Current: int64(r.last)})
	for range 10 {
		runTasks(r.Hub, r.history)
		r.put(1)
		if got := taken(s); len(got[0]) == 0 || len(got[1]) != 1 {
			t.Fatalf("the watchers got %d and %d events", len(got[0]), len(got[1]))
		}
	}
}

// Another stream's watcher extends the tail while this one waits for a read, which it then does not need.
func TestProgressIsAnsweredWhenAWatcherNeedsNoHistoryAfterAll(t *testing.T) {
	r := newTailRun(t, Limits{SearchedEvents: 8}, 1)
	r.newStream(func() {}).Create(CreateRequest{Start: []byte("other"), Current: int64(r.last)})
	r.put(4)
	r.cfg.Limits.SearchedEvents = 1
	quiet := CreateRequest{Start: []byte("quiet"), StartRevision: 4, Current: int64(r.last)}
	s := r.newStream(func() {})
	s.Create(quiet)
	s.RequestProgress(int64(r.last))
	r.cfg.Limits.SearchedEvents = 8
	r.newStream(func() {}).Create(quiet)
	runTasks(r.Hub, r.history)
	if out := s.Take(); len(out) != 2 || out[1].Revision != int64(r.last) || r.catchUp.reads > 0 {
		t.Errorf("after %d reads: %s", r.catchUp.reads, show(out))
	}
}

// Large values with their encodings would otherwise take tens of MiB, and the collector as much again.
func TestALargeBudgetKeepsNoMoreEventsThatNobodyNeeds(t *testing.T) {
	r := newTailRun(t, Limits{BufferBytes: 512 << 20}, 1)
	live := r.watch(r.last + 1)
	for range 300 {
		r.write(putsOf(15_000, r.last+1, r.last+10))
		r.last += 10
		if live.read(); r.tails.buffer.bytes > 4<<20 {
			t.Fatalf("at %d the hub keeps %d bytes for a watcher at %d", r.last, r.tails.buffer.bytes, live.next)
		}
	}
	recent := r.watch(r.last - 100)
	if recent.read(); recent.next != int64(r.last)+1 || len(r.catchUp.queue) > 0 {
		t.Errorf("a recent start is at %d of %d, and %d wait for history", recent.next, r.last, len(r.catchUp.queue))
	}
}
