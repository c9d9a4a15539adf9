package watch

import (
	"bytes"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/mvcc"
)

// eventsOf returns the events of a response, those of its runs one by one.
func eventsOf(r *Response) (events []*event) {
	for _, e := range r.events {
		if e.run == nil {
			events = append(events, e)
			continue
		}
		var run pb.WatchResponse
		if err := proto.Unmarshal(e.run.encoded, &run); err != nil {
			panic(err)
		}
		for _, m := range run.Events {
			events = append(events, newEvent(&mvcc.Event{Kv: m.Kv, Delete: m.Type == mvccpb.Event_DELETE, Revision: e.revision}))
		}
	}
	return events
}

// prefixSpace is a Space that hides so many bytes of each key.
type prefixSpace uint64

func (s prefixSpace) ID() uint64 { return uint64(s) }

func (s prefixSpace) Row(stored *mvccpb.KeyValue) (*mvccpb.KeyValue, error) {
	kv := proto.CloneOf(stored)
	kv.Key = kv.Key[s:]
	return kv, nil
}

// countedVersions has a previous version of every key.
type countedVersions struct {
	Versions
	valueBytes, reads int
}

func (v *countedVersions) Previous(key []byte, revision int64) (*mvccpb.KeyValue, error) {
	v.reads++
	return &mvccpb.KeyValue{Key: key, Value: make([]byte, v.valueBytes), ModRevision: revision}, nil
}

func plainEncoder() *Encoder {
	return &Encoder{Space: prefixSpace(0), LiveBytes: math.MaxInt, HistoryBytes: math.MaxInt}
}

// messagesOf returns what a client gets of some responses.
func messagesOf(t *testing.T, c *Encoder, responses ...*Response) (out []*pb.WatchResponse) {
	t.Helper()
	for _, r := range responses {
		for more := true; more; more = r.HasEvents() {
			m, err := r.Cut(c)
			for piece, failed := range m.Events {
				err = errors.Join(err, failed, proto.UnmarshalOptions{Merge: true}.Unmarshal(piece, m.Frame))
			}
			if err != nil || len(m.Frame.Events) != m.NumEvents {
				t.Fatalf("%d of %d events: %v", len(m.Frame.Events), m.NumEvents, err)
			}
			out = append(out, m.Frame)
		}
	}
	return out
}

// takeAll reads history and a stream until neither has more.
func takeAll(h *Hub, history History, s *Stream) (all []*Response) {
	for {
		runTasks(h, history)
		out := s.Take()
		s.Drained()
		if all = append(all, out...); len(out)+len(h.catchUp.queue)+len(s.ready) == 0 {
			return all
		}
	}
}

func lastOf(r *Response) int64 {
	events := eventsOf(r)
	return events[len(events)-1].revision
}

// deletesOf returns the events of a revision that deletes so many keys.
func deletesOf(revision int64, n int) []mvcc.Event {
	var events []mvcc.Event
	for i := range n {
		events = append(events, mvcc.Event{Revision: revision, Sub: uint32(i), Delete: true,
			Kv: &mvccpb.KeyValue{Key: fmt.Appendf(nil, "k%09d", i), ModRevision: revision}})
	}
	return events
}

// The events of one large revision take little more memory than on the wire, however
// many watchers read them together; each of them gets all of its span, in order.
func TestALargeRevisionIsHeldAsItIsSent(t *testing.T) {
	const n, watchers = 100_000, 40
	h, history := oneRange(Limits{CatchUpBytes: 10_000, StreamBytes: 1 << 30}, deletesOf(3, n))
	wire := 0
	for _, e := range history.events {
		wire += proto.Size(&pb.WatchResponse{Events: []*mvccpb.Event{{Type: mvccpb.Event_DELETE, Kv: e.Kv}}})
	}
	s := h.newStream(func() {})
	want := map[int64]int{}
	for i := range watchers {
		from := i / 2 * 1000 // two of each span
		s.Create(CreateRequest{Start: fmt.Appendf(nil, "k%09d", from), End: []byte("l"), StartRevision: 2, Current: 3})
		want[s.nextID-1] = n - from
	}
	s.Create(CreateRequest{Start: []byte("k"), End: []byte("l"), StartRevision: 2, NoDelete: true, Current: 3})
	want[s.nextID-1] = 0
	runTasks(h, history)
	shared, held := map[*event]bool{}, 0
	for _, r := range s.out {
		held += eventReference * cap(r.events)
		for _, e := range r.events {
			if !shared[e] {
				shared[e] = true
				held += e.size
			}
		}
	}
	if most := wire + wire/2; held > most {
		t.Errorf("%d watchers hold %d bytes for %d on the wire, want at most %d", watchers, held, wire, most)
	}
	if s.bytes < wire || s.bytes > 2*held {
		t.Errorf("%d bytes are counted for the stream, which holds %d", s.bytes, held)
	}
	got := map[int64]int{}
	for _, r := range s.Take() {
		if r.Created {
			continue
		}
		events := eventsOf(r)
		for i, e := range events {
			if e.revision != 3 || !e.delete || e.kv.ModRevision != 3 || i > 0 && bytes.Compare(events[i-1].kv.Key, e.kv.Key) >= 0 {
				t.Fatalf("watcher %d: event %d is %v of %q", r.WatchID, i, e.delete, e.kv.Key)
			}
		}
		if len(events) != want[r.WatchID] || got[r.WatchID] != 0 {
			t.Errorf("watcher %d got a response of %d events after %d, want all %d in one", r.WatchID, len(events), got[r.WatchID], want[r.WatchID])
		}
		got[r.WatchID] += len(events)
	}
	if len(got) != watchers {
		t.Errorf("%d watchers got something, want %d", len(got), watchers)
	}
}

// Events of all kinds and sizes arrive as they are, or translated, whether they are kept in runs or not.
func TestEncodedEventsAreTheEvents(t *testing.T) {
	rnd := rand.New(rand.NewPCG(1, 2))
	var events []mvcc.Event
	for i := range 500 {
		e := mvcc.Event{Revision: 2, Sub: uint32(i), Delete: rnd.IntN(3) == 0, Kv: &mvccpb.KeyValue{Key: fmt.Appendf(nil, "k%d", i), ModRevision: 2}}
		if !e.Delete {
			e.Kv.Value = make([]byte, rnd.IntN(1<<rnd.IntN(18)))
			e.Kv.CreateRevision, e.Kv.Version, e.Kv.Lease = int64(1+rnd.IntN(2)), 1, rnd.Int64N(3)
		}
		events = append(events, e)
	}
	for _, space := range []prefixSpace{0, 1} {
		h, history := oneRange(Limits{CatchUpBytes: 100_000}, events)
		s := h.newStream(func() {})
		s.Create(CreateRequest{Start: []byte("k"), End: []byte("l"), StartRevision: 2, Current: 2})
		r := takeAll(h, history, s)[1]
		if first, last := r.events[0], r.events[len(r.events)-1]; first.run != nil || last.run == nil {
			t.Fatal("want single events, and then runs")
		}
		got := messagesOf(t, &Encoder{Space: space}, r)
		same := func(m *mvccpb.Event, e mvcc.Event) bool {
			kv, _ := space.Row(e.Kv)
			return proto.Equal(m, &mvccpb.Event{Type: eventType(e.Delete), Kv: kv})
		}
		if len(got) != 1 || !slices.EqualFunc(got[0].Events, events, same) {
			t.Errorf("space %d: %d messages, or other events than were written", space, len(got))
		}
	}
}

// All watchers that see an event alike get the same bytes, and its previous version is read once for each look.
func TestAnEventIsEncodedOnceForEachLook(t *testing.T) {
	h, _ := oneRange(Limits{}, putsOf(1, 2, 2))
	var streams []*Stream
	for i := range 12 {
		streams = append(streams, h.newStream(func() {}))
		streams[i].Create(CreateRequest{Start: []byte("k"), End: []byte("l"), Current: 2, PrevKV: i%2 == 0})
		streams[i].Take()
	}
	h.write(deletesOf(3, 1))
	versions, encodings := &countedVersions{valueBytes: 100_000}, map[*byte]bool{}
	for i, s := range streams {
		m, err := s.Take()[0].Cut(&Encoder{Space: prefixSpace(i / 6), Versions: versions, LiveBytes: 1 << 20})
		if err != nil {
			t.Fatal(err)
		}
		encodings[&m.encoded[0][0]] = true
	}
	if len(encodings) != 4 || versions.reads != 2 {
		t.Errorf("%d encodings and %d reads, want 4 and 2", len(encodings), versions.reads)
	}
	if h.tails.bytes() < 2*versions.valueBytes {
		t.Errorf("the hub counts %d bytes", h.tails.bytes())
	}
	e := h.groups.all[0].tail[0]
	if h.tails.trim(4); h.tails.bytes() != 0 {
		t.Errorf("the hub counts %d bytes without an event", h.tails.bytes())
	}
	// A slow stream may still hold the event, and counts only that.
	if _, err := (&Encoder{Space: prefixSpace(0), Versions: versions}).encode(e, true); err != nil || len(e.mu.forms) > 0 {
		t.Errorf("an event of %d bytes keeps %d forms outside the buffer (error %v)", e.size, len(e.mu.forms), err)
	}
}
