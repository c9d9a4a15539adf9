package remote

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/proto/rangewire"
)

// feedSource is a server whose ranges apply what the test tells them to. All begin at revision 1.
type feedSource struct {
	Ranges
	t        testing.TB
	server   *Server
	span     rangepb.Span
	resolved map[uint64]int64
	// pending deletions are written out just after they have been listed.
	pending []mvcc.PendingSpan
	// previous is the value before each event, and reads counts its reads.
	previous []byte
	reads    int
}

func newFeedSource(t testing.TB, budget int64) *feedSource {
	r := &feedSource{t: t, span: rangepb.Span{Start: []byte("a"), End: []byte("z")}, resolved: map[uint64]int64{}}
	r.server = NewServer(Config{ClusterID: 1, Ranges: r, FeedBytes: budget})
	t.Cleanup(func() {
		if all := &r.server.feeds; all.mu.bytes != 0 || len(all.mu.lists) != 0 {
			t.Errorf("%d bytes in %d lists are left without a stream", all.mu.bytes, len(all.mu.lists))
		}
	})
	return r
}

func (r *feedSource) Replica(id uint64) (rangepb.Span, int64, error) {
	return r.span, max(r.resolved[id], 1), nil
}

func (r *feedSource) PendingOf(uint64) ([]mvcc.PendingSpan, error) {
	pending := r.pending
	if r.pending = nil; len(pending) > 0 {
		r.server.HistoryGrew()
	}
	return pending, nil
}

func (r *feedSource) Previous(key []byte, rev int64) (*mvccpb.KeyValue, error) {
	r.reads++
	return &mvccpb.KeyValue{Key: key, Value: r.previous, CreateRevision: 1, ModRevision: rev, Version: 1}, nil
}

// apply applies one chunk of events, and checks the lists.
func (r *feedSource) apply(id uint64, upTo int64, events ...mvcc.Event) {
	c := rangepb.FeedChunk{RangeID: id, Span: r.span, After: max(r.resolved[id], 1), UpTo: upTo}
	r.resolved[id] = upTo
	r.server.Applied(c, events)
	verifyLists(r.t, &r.server.feeds)
}

// verifyLists counts the lists again. Each entry must be in order and wanted by a feed, and each feed
// with a backlog must get a turn.
func verifyLists(t testing.TB, all *feeds) {
	var bytes int64
	for id, l := range all.mu.lists {
		for i, e := range l.entries {
			wanted := slices.ContainsFunc(l.feeds, func(f *feed) bool { return f.position < e.upTo })
			if !wanted || e.after > e.upTo || i > 0 && e.after < l.entries[i-1].upTo {
				t.Fatalf("range %d: entry %d, from %d to %d, is out of order or not wanted", id, i, e.after, e.upTo)
			}
			bytes += e.charged
		}
		for _, f := range l.feeds {
			if len(f.unsent()) > 0 && !f.inLine {
				t.Fatalf("a feed of range %d stays at %d of %d", id, f.position, l.upTo)
			}
		}
	}
	if bytes != all.mu.bytes || bytes > all.budget {
		t.Fatalf("the lists have %d bytes, and %d of %d are counted", bytes, all.mu.bytes, all.budget)
	}
}

// put applies a chunk for each of the next revisions.
func (r *feedSource) put(id uint64, revisions, bytes int) {
	for range revisions {
		rev := max(r.resolved[id], 1) + 1
		r.apply(id, rev, update(rev, 0, bytes))
	}
}

func update(rev int64, sub uint32, bytes int) mvcc.Event {
	return mvcc.Event{Revision: rev, Sub: sub, Kv: &mvccpb.KeyValue{Key: []byte("k"), Value: make([]byte, bytes), CreateRevision: 1, ModRevision: rev, Version: 2}}
}

// feedClient is a stream that takes messages only when the test says so.
type feedClient struct {
	FeedSession
	t      testing.TB
	kicked bool
}

// follow opens a stream with the feeds of some ranges, and takes its first messages.
func (r *feedSource) follow(previous bool, ids ...uint64) *feedClient {
	c := &feedClient{t: r.t}
	c.FeedSession = r.server.OpenFeeds(Subscriber{Name: "subscriber", Member: true}, func() { c.kicked = true })
	r.t.Cleanup(c.Close)
	for _, id := range ids {
		c.ask(id, max(r.resolved[id], 1), previous)
	}
	c.expect(strings.Repeat("pending:0 ", len(ids)))
	return c
}

func (c *feedClient) ask(id uint64, after int64, previous bool) {
	if err := c.Subscribe(&rangepb.FeedsRequest{ClusterId: 1, RangeId: id, After: after, Previous: previous}); err != nil {
		c.t.Fatal(err)
	}
}

// next describes the messages of one turn. A chunk is "range:after-upTo", with an e for each event, or a p if that
// has its previous version.
func (c *feedClient) next() (words []string) {
	for _, m := range c.Next() {
		chunk := m.GetChunk()
		word := fmt.Sprintf("%d:%d-%d", m.RangeId, chunk.GetAfter(), chunk.GetUpTo())
		events, err := rangewire.DecodeEvents(chunk.GetEvents())
		switch {
		case err != nil:
			c.t.Fatal(err)
		case m.GetEnded() != nil:
			word = "ended"
		case m.GetPending() != nil:
			word = fmt.Sprint("pending:", len(m.GetPending().Spans))
		case chunk.Skipped:
			word += "skipped"
		}
		for _, e := range events {
			word += map[bool]string{false: "e", true: "p"}[e.PrevKv != nil]
		}
		words = append(words, word)
	}
	verifyLists(c.t, &c.s.feeds)
	return words
}

// expect takes all messages, if the stream was told of any.
func (c *feedClient) expect(want string) {
	c.t.Helper()
	var got []string
	for more := c.kicked; more; {
		words := c.next()
		got, more = append(got, words...), len(words) > 0
	}
	if c.kicked = false; !slices.Equal(got, strings.Fields(want)) {
		c.t.Errorf("got %v, want %s", got, want)
	}
}

// A client that believes in a pending deletion holds back its watchers.
func TestADeletionThatEndsWhileItIsAnnouncedIsWithdrawn(t *testing.T) {
	r := newFeedSource(t, 1<<20)
	c := r.follow(true, 1)
	start, end := []byte("a"), []byte("b")
	r.pending = []mvcc.PendingSpan{{Start: start, End: end, Revision: 2}}
	r.apply(1, 2, mvcc.Event{Revision: 2, Delete: true, Span: true, SpanEnd: end, Kv: &mvccpb.KeyValue{Key: start, ModRevision: 2}})
	if c.expect("pending:1 1:1-2e pending:0"); r.server.FeedsHavePending() {
		t.Error("the deletion still counts as pending")
	}
}

func TestAChunkIsSentInPiecesOfWholeRevisions(t *testing.T) {
	r := newFeedSource(t, 1<<20)
	c := r.follow(false, 1)
	const half = pieceBytes / 2
	r.apply(1, 9, update(2, 0, half), update(3, 0, half), update(5, 0, half), update(5, 1, half), update(5, 2, half), update(6, 0, half), update(7, 0, half), update(8, 0, half))
	c.expect("1:1-3ee 1:3-5eee 1:5-7ee 1:7-9e")
	r.put(1, 4, half)
	c.next()
	if err := c.Subscribe(&rangepb.FeedsRequest{ClusterId: 1, RangeId: 1, Cancel: true}); err != nil {
		t.Fatal(err)
	}
	c.expect("")
}

func TestFeedsWithLongQueuesTakeTurns(t *testing.T) {
	r := newFeedSource(t, 1<<20)
	c := r.follow(false, 1, 2)
	r.put(1, 3, pieceBytes)
	r.put(2, 3, pieceBytes)
	if c.expect("1:1-2e 2:1-2e 1:2-3e 2:2-3e 1:3-4e 2:3-4e"); r.server.feeds.mu.bytes != 0 {
		t.Errorf("%d bytes are left", r.server.feeds.mu.bytes)
	}
}

func TestPreviousValuesAreReadOnceAndCountTowardsAMessage(t *testing.T) {
	r := newFeedSource(t, 64<<20)
	r.previous = make([]byte, pieceBytes/2)
	a, b, plain := r.follow(true, 1), r.follow(true, 1), r.follow(false, 1)
	r.put(1, 4, 1)
	if a.expect("1:1-3pp 1:3-5pp"); r.server.feeds.mu.bytes < 4*pieceBytes/2 {
		t.Errorf("only %d bytes are counted", r.server.feeds.mu.bytes)
	}
	b.expect("1:1-3pp 1:3-5pp")
	if plain.expect("1:1-5eeee"); r.reads != 4 {
		t.Errorf("%d reads for 4 events", r.reads)
	}
	r.previous = make([]byte, maxFedPreviousBytes/2)
	r.apply(1, 7, update(6, 0, 1), update(6, 1, 1), update(6, 2, 1), update(7, 0, 1))
	a.expect("1:5-6ppe 1:6-7p")
}

func TestALargeBacklogIsLeftToHistory(t *testing.T) {
	const budget = 64 << 10
	r := newFeedSource(t, budget)
	stopped, live := r.follow(false, 1, 2), r.follow(false, 1)
	for rev := 1; rev < 100; rev++ {
		r.put(1, 1, 4<<10)
		if live.expect(fmt.Sprintf("1:%d-%de", rev, rev+1)); r.server.feeds.mu.bytes > budget {
			t.Fatalf("the lists have %d bytes", r.server.feeds.mu.bytes)
		}
	}
	if r.server.feeds.mu.bytes != 0 {
		t.Errorf("%d bytes are kept for a stream that has lost its backlog", r.server.feeds.mu.bytes)
	}
	r.pending = []mvcc.PendingSpan{{Start: []byte("a"), End: []byte("b"), Revision: 50}}
	stopped.expect("pending:1 1:1-100skipped pending:0")
	r.put(1, 1, 1)
	r.put(2, 1, 1)
	stopped.expect("1:100-101e 2:1-2e")
}

func TestFeedSkipsWhatItsListLacks(t *testing.T) {
	r := newFeedSource(t, 1<<20)
	r.put(1, 2, 1)
	slow := r.follow(false, 1)
	r.put(1, 2, 1)
	for after, want := range map[int64]string{-1: "1:0-5skipped", 2: "1:2-5skipped", 3: "1:3-5ee", 4: "1:4-5e", 5: "", 9: ""} {
		c := r.follow(false)
		c.ask(1, after, false)
		c.expect("pending:0 " + want)
	}
	r.apply(1, 7, update(6, 0, 1<<19), update(7, 0, 1))
	r.resolved[1] = 20 // by a snapshot
	r.apply(1, 20)
	r.put(1, 1, 1)
	slow.expect("1:3-5ee 1:5-6skipped 1:6-7e 1:7-20skipped 1:20-21e")
}

// The client names a revision that does not include the chunks in flight. It takes them before the skip.
func TestFeedThatIsAskedForAgainLosesNothing(t *testing.T) {
	r := newFeedSource(t, 1<<20)
	c := r.follow(false, 1)
	r.put(1, 2, 1)
	c.expect("1:1-3ee")
	r.put(1, 2, 1)
	c.ask(1, 1, true)
	c.expect("pending:0 1:1-3skipped 1:3-5pp")
	r.put(1, 1, 1)
	c.ask(1, 5, false)
	c.expect("pending:0 1:5-6e")
}

func TestFeedsAcrossASplitAndAMerge(t *testing.T) {
	r := newFeedSource(t, 1<<20)
	whole, early := r.span, r.follow(false, 1)
	r.put(1, 2, 1)
	r.span.End = []byte("m")
	late := r.follow(false)
	late.ask(1, 1, false)
	late.expect("pending:0 1:1-3skipped") // It would reject the span from before the split.
	r.put(1, 1, 1)
	early.expect("1:1-3ee 1:3-4e")
	late.expect("1:3-4e")

	r.span = whole // by a snapshot
	r.apply(1, 4)
	late.expect("ended")
	r.server.Applied(rangepb.FeedChunk{RangeID: 1, Span: rangepb.Span{Start: whole.End}, After: 2, UpTo: 4, Merged: true}, nil)
	early.expect("ended")
}

func BenchmarkFeedOfPodsWithPreviousValues(b *testing.B) {
	const podBytes, batch = 15 << 10, 16
	r := newFeedSource(b, 64<<20)
	r.previous = make([]byte, podBytes)
	clients := []*feedClient{r.follow(true, 1), r.follow(true, 1), r.follow(true, 1)}
	events, rev := make([]mvcc.Event, batch), int64(1)
	for i := range events {
		events[i] = update(1, 0, podBytes)
	}
	b.SetBytes(batch * podBytes)
	for b.Loop() {
		for i := range events {
			rev++
			events[i].Revision = rev
		}
		r.server.Applied(rangepb.FeedChunk{RangeID: 1, Span: r.span, After: rev - batch, UpTo: rev}, events)
		for _, c := range clients {
			for len(c.Next()) > 0 {
			}
		}
	}
}

func TestAFilterLeavesOutTheEventsOfOtherKeys(t *testing.T) {
	r := newFeedSource(t, 1<<20)
	c := r.follow(true, 1)
	filter := func(version, base uint64, key string) {
		t.Helper()
		span := &rangepb.KeySpan{Start: []byte(key), End: []byte(key + "\x00")}
		m := &rangepb.FeedFilter{Version: version, Base: base, Spans: []*rangepb.KeySpan{span}}
		if err := c.Subscribe(&rangepb.FeedsRequest{ClusterId: 1, RangeId: 1, After: max(r.resolved[1], 1), Previous: true, Filter: m}); err != nil {
			t.Fatal(err)
		}
	}
	// want writes the keys a to d in one revision.
	want := func(keys string, version uint64) {
		t.Helper()
		rev := max(r.resolved[1], 1) + 1
		var events []mvcc.Event
		for sub := range uint32(4) {
			events = append(events, update(rev, sub, 1))
			events[sub].Kv.Key = []byte{'a' + byte(sub)}
		}
		r.apply(1, rev, events...)
		out := c.Next()
		chunk := out[len(out)-1].GetChunk()
		events, err := rangewire.DecodeEvents(chunk.GetEvents())
		var got []byte
		for _, e := range events {
			got = append(got, e.PrevKv.GetKey()...)
		}
		if err != nil || string(got) != keys || chunk.Filter != version || chunk.UpTo != rev {
			t.Fatalf("keys %q of filter %d up to %d, %v; want %q of filter %d", got, chunk.Filter, chunk.UpTo, err, keys, version)
		}
	}
	filter(1, 0, "x")
	want("", 1)
	if r.reads > 0 {
		t.Errorf("%d previous versions were read in vain", r.reads)
	}
	filter(2, 1, "b")
	filter(5, 2, "d")
	want("bd", 5)
	filter(5, 0, "a")
	want("a", 5)
	filter(7, 6, "c") // It lacks the base.
	want("abcd", 0)
	filter(8, 7, "c")
	want("abcd", 0)
}
