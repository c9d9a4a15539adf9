package move

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proxy/standby"
)

// memorySource has two events in each revision above 1. Its watches send three at a time, and so split revisions.
type memorySource struct {
	standby.Reader
	mu        sync.Mutex
	events    []*mvccpb.Event
	compacted int64
	// lost is set once it serves no history.
	lost bool
	// cutover is that of the switch.
	cutover *placementpb.Cutover
	// version is that of etcd.
	version string
}

// value makes a few revisions fill the recent events, and a dozen a backfill.
var value = make([]byte, 100<<10)

func (s *memorySource) write(random *rand.Rand, revisions int) (last int64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for range 2 * revisions {
		kv := &mvccpb.KeyValue{Key: []byte{'a' + byte(random.IntN(6))}, Value: value, ModRevision: int64(2 + len(s.events)/2)}
		s.events = append(s.events, &mvccpb.Event{Type: mvccpb.Event_EventType(random.IntN(2)), Kv: kv, PrevKv: new(mvccpb.KeyValue)})
	}
	return int64(1 + len(s.events)/2)
}

func (s *memorySource) Identify(*background.Task) (standby.SourceIdentity, error) {
	return standby.SourceIdentity{Version: s.version}, nil
}
func (s *memorySource) Revision(*background.Task) (int64, error) { return s.write(nil, 0), nil }
func (s *memorySource) Close()                                   {}

func (s *memorySource) Compacted(_ *background.Task, known int64) (int64, error) {
	if s.lost {
		return 0, errors.New("lost")
	}
	return max(s.compacted, known), nil
}

func (s *memorySource) Watch(_ *background.Task, from int64) (standby.SourceStream, error) {
	return &memoryStream{memorySource: s, sent: 2 * int(max(from, 2)-2)}, nil
}

func (s *memorySource) WatchKeys(_ *background.Task, key, end []byte, from int64) (standby.SourceStream, error) {
	if s.version == "3.5.12" {
		return nil, errors.New("its progress notifications overtake events")
	}
	skips := func(e *mvccpb.Event) bool {
		return bytes.Compare(e.Kv.Key, key) < 0 || end[0] != 0 && bytes.Compare(e.Kv.Key, end) >= 0
	}
	return &memoryStream{s, 2 * int(max(from, 2)-2), skips}, nil
}

type memoryStream struct {
	*memorySource
	sent int
	// skips, unless nil, selects the events of other keys.
	skips func(*mvccpb.Event) bool
}

func (s *memoryStream) RequestProgress() {}

func (s *memoryStream) Next(t *background.Task, _ time.Duration) (standby.SourceChanges, error) {
	s.mu.Lock()
	events := s.events[s.sent:min(s.sent+3, len(s.events))]
	s.mu.Unlock()
	if s.sent += len(events); len(events) == 0 {
		t.Sleep(time.Millisecond)
	}
	if s.skips != nil {
		events = slices.DeleteFunc(slices.Clone(events), s.skips)
	}
	return standby.SourceChanges{Events: events, Through: int64(1 + s.sent/2)}, t.Context().Err()
}

// client records what each watcher gets. All ranges are empty at the switch.
type client struct {
	got       map[int64][]string
	compacted map[int64]int64
	// header is the revision of the last response.
	header int64
	// progress has the watchers that got a response without events.
	progress []int64
}

func describe(e *mvccpb.Event, previous bool) string {
	return fmt.Sprint(e.Type, e.Kv.Key, e.Kv.ModRevision, previous)
}

func (c *client) Send(_ context.Context, r *pb.WatchResponse, _ bool) error {
	if c.header = r.Header.Revision; len(r.Events) == 0 {
		c.progress = append(c.progress, r.WatchId)
	}
	for _, e := range r.Events {
		c.got[r.WatchId] = append(c.got[r.WatchId], describe(e, e.PrevKv != nil))
	}
	return nil
}

func (c *client) Compact(id, revision int64)                                { c.compacted[id] = revision }
func (c *client) Empty(context.Context, *pb.WatchCreateRequest, int64) bool { return true }

const first = 1 << 30

func newStream(t *testing.T, source *memorySource) (_ *Stream, _ *client, promote func()) {
	all, c := &Moves{Timeout: time.Minute, Context: context.Background(), Stopping: t.Context().Done()}, &client{got: map[int64][]string{}, compacted: map[int64]int64{}}
	all.Set(1, State{Source: standby.NewSource(standby.SourceConfig{}), Dial: func() (standby.Reader, error) { return source, nil }})
	s := all.Of(1).NewStream(c)
	return s, c, func() {
		all.Set(1, State{Switch: &Switch{Final: source.write(nil, 0), First: first, Cutover: source.cutover}})
		if at, _, err := s.Advance(t.Context(), 0); at == nil || err != nil {
			t.Fatalf("the switch is %v, %v", at, err)
		}
	}
}

func TestWatchersGetExactlyTheSourcesEvents(t *testing.T) {
	for seed := range uint64(30) {
		random, source := rand.New(rand.NewPCG(seed, 0)), &memorySource{compacted: int64(seed % 3 * 10), version: []string{"3.5.12", "3.5.13"}[seed%2]}
		revision := source.write(random, 50)
		s, c, promote := newStream(t, source)
		var asked []*pb.WatchCreateRequest
		for id := range int64(20) {
			r := &pb.WatchCreateRequest{
				Key: []byte{'a' + byte(random.IntN(4))}, RangeEnd: [][]byte{nil, {0}, {'e'}}[random.IntN(3)], PrevKv: random.IntN(2) == 0,
				StartRevision: []int64{1, 1 + random.Int64N(revision), revision - 2, revision + 1, revision + 9}[random.IntN(5)],
				Filters:       [][]pb.WatchCreateRequest_FilterType{nil, {pb.WatchCreateRequest_NOPUT}, {pb.WatchCreateRequest_NODELETE}}[random.IntN(3)],
			}
			asked = append(asked, r)
			s.Add(id, r, r.StartRevision)
			if revision = source.write(random, random.IntN(8)); random.IntN(2) == 0 {
				if _, _, err := s.Advance(t.Context(), revision); err != nil {
					t.Fatal(err)
				}
			}
		}
		promote()
		for id, r := range asked {
			var want []string
			var compacted int64
			for _, e := range source.events {
				key := e.Kv.Key[0]
				watched := key == r.Key[0] || key > r.Key[0] && r.RangeEnd != nil && (r.RangeEnd[0] == 0 || key < r.RangeEnd[0])
				if watched && e.Kv.ModRevision >= r.StartRevision && !slices.Contains(r.Filters, pb.WatchCreateRequest_FilterType(e.Type)) {
					want = append(want, describe(e, r.PrevKv))
				}
			}
			if r.StartRevision < source.compacted {
				want, compacted = nil, source.compacted
			}
			if id := int64(id); !slices.Equal(c.got[id], want) || c.compacted[id] != compacted {
				t.Fatalf("seed %d: %v got %q and the compaction %d, want %q and %d", seed, r, c.got[id], c.compacted[id], want, compacted)
			}
		}
	}
}

func TestOnlyAWatcherThatHasAllEventsContinues(t *testing.T) {
	source := &memorySource{lost: true}
	final := source.write(rand.New(rand.NewPCG(1, 0)), 5)
	s, c, promote := newStream(t, source)
	s.Add(1, &pb.WatchCreateRequest{Key: []byte("a")}, final+1)
	s.Add(2, &pb.WatchCreateRequest{Key: []byte("a")}, final)
	if promote(); s.Muted(1) || !s.Muted(2) || !s.Muted(-1) || c.compacted[2] != first {
		t.Errorf("the compactions are %v", c.compacted)
	}
}

func TestRangesBeyondTheProbesAreCancelled(t *testing.T) {
	s, c, promote := newStream(t, new(memorySource))
	for id := range int64(maxProbes + 3) {
		s.Add(id, &pb.WatchCreateRequest{RangeEnd: []byte{0}}, 2)
	}
	if promote(); len(c.compacted) != 3 {
		t.Errorf("the compactions are %v", c.compacted)
	}
}

// A fenced tenant's revision goes on rising, and may jump past this cluster's.
func TestNoResponseNamesARevisionFromBehindTheFence(t *testing.T) {
	random, source := rand.New(rand.NewPCG(1, 0)), new(memorySource)
	final := source.write(random, 2)
	s, c, promote := newStream(t, source)
	promote()
	source.write(random, 3)
	s.Add(1, &pb.WatchCreateRequest{RangeEnd: []byte{0}}, 2)
	if _, _, err := s.Advance(t.Context(), 0); err != nil || c.header != final || len(c.got[1]) != 4 {
		t.Errorf("got %q at revision %d, %v; want revision %d", c.got[1], c.header, err, final)
	}
}

func TestWatchersThatCouldNotResumeGetProgress(t *testing.T) {
	source := new(memorySource)
	final := source.write(rand.New(rand.NewPCG(1, 0)), 5)
	source.cutover = &placementpb.Cutover{First: final, Last: final, HasKeys: true}
	s, c, promote := newStream(t, source)
	s.Add(1, &pb.WatchCreateRequest{Key: []byte("idle"), StartRevision: final - 1}, final-1)
	s.Add(2, &pb.WatchCreateRequest{Key: []byte("idle")}, final+1)
	s.Add(3, &pb.WatchCreateRequest{RangeEnd: []byte{0}, StartRevision: 2}, 2)
	if promote(); !slices.Equal(c.progress, []int64{1}) || len(c.compacted) > 0 || c.header != final {
		t.Errorf("progress went to %v at %d, and the compactions are %v", c.progress, c.header, c.compacted)
	}
}
