package remote

import (
	"errors"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/proto/rangewire"
	"github.com/hawser-kv/hawser/tests/support/bubble"
)

// learner is a node whose replicas have resolved one revision, or have no data while that is 0.
type learner struct {
	node
	resolved int64
}

func (l *learner) Have(rangepb.Span) bool { return l.resolved > 0 }

func (l *learner) Check(pieces []rangepb.Piece) error {
	if l.resolved == 0 || pieces[0].Resolve > l.resolved {
		return &rangepb.Error{Kind: rangepb.Unresolved}
	}
	return nil
}

// setReplicas gives range 1 a new replica set, as pairs of node and replica id, in the same epoch.
func (l *layout) setReplicas(pairs ...uint64) *placementpb.Cut {
	d := proto.CloneOf(l.ranges[0])
	d.Replicas = nil
	d.ReplicaSetVersion++
	for pair := range slices.Chunk(pairs, 2) {
		d.Replicas = append(d.Replicas, &rangepb.Replica{NodeId: pair[0], ReplicaId: pair[1]})
	}
	l.ranges[0] = d
	return &placementpb.Cut{Descriptors: []*rangepb.RangeDescriptor{d}}
}

func newLearner(t *testing.T, resolved int64, nodes ...uint64) (*Ranges, *layout, *learner) {
	l, local := newLayout([]string{""}, nodes), &learner{resolved: resolved}
	cfg := l.config(nil)
	cfg.Local = local
	return newRanges(t, cfg), l, local
}

func wantPresence(t *testing.T, r *Ranges, id uint64, want presence, when string) {
	t.Helper()
	if got := r.presenceOf(id); got != want {
		t.Fatalf("%s: range %d has presence %d, want %d", when, id, got, want)
	}
}

func TestReplicaIsHereOnlyWithAllThatFeedsDelivered(t *testing.T) {
	r, l, local := newLearner(t, 0, 2, 3)
	r.admitChunk(1, 100)
	r.Cut(l.setReplicas(2, 20, 3, 30, 1, 31))
	r.places.tick(10)
	wantPresence(t, r, 1, arriving, "without data")
	local.resolved = 90
	r.places.tick(10)
	wantPresence(t, r, 1, arriving, "behind the feed")
	r.Cut(&placementpb.Cut{First: true, Descriptors: l.ranges})
	wantPresence(t, r, 1, arriving, "after a new subscription")

	// The feed of a busy range stays ahead, so it stops first.
	local.resolved = 100
	r.admitChunk(1, 110)
	if switched, _ := r.places.tick(10); len(switched) != 1 || r.admitChunk(1, 120) || r.IsHere(1) {
		t.Fatalf("one tick behind: switched %v, here %v", switched, r.IsHere(1))
	}
	if r.stalled(1) == nil || !r.admitChunk(1, 120) {
		t.Fatal("a stalled replica does not return to the remote feed")
	}
	local.resolved = 110
	r.places.tick(10)
	wantPresence(t, r, 1, switching, "one chunk behind")
	local.resolved = 120
	r.places.tick(10)
	if !r.IsHere(1) || r.Arriving() != 0 || r.elsewhere.Load() != 0 {
		t.Fatalf("caught up: here %v, %d arriving, %d elsewhere", r.IsHere(1), r.Arriving(), r.elsewhere.Load())
	}
	r.Cut(l.setReplicas(2, 20, 3, 30))
	wantPresence(t, r, 1, absent, "removed")
}

func TestReplicaThatStaysThreeTicksBehindArrives(t *testing.T) {
	r, l, local := newLearner(t, 0, 2, 3)
	r.admitChunk(1, 100)
	r.Cut(l.setReplicas(2, 20, 3, 30, 1, 31))
	for revision := int64(100); revision < 130; revision++ {
		r.admitChunk(1, revision)
		local.resolved = revision - 3
		r.places.tick(10)
	}
	wantPresence(t, r, 1, here, "after three election timeouts")
}

func TestRightHalfOfASplitInheritsPresence(t *testing.T) {
	for _, joins := range []bool{false, true} {
		r, l, _ := newLearner(t, 5, 1, 2)
		want := here
		if joins {
			r.Cut(l.setReplicas(1, 11, 2, 20))
			want = arriving
		}
		left, right := proto.CloneOf(l.ranges[0]), proto.CloneOf(l.ranges[0])
		left.End, right.Start, right.RangeId = []byte("m"), []byte("m"), 2
		l.ranges = []*rangepb.RangeDescriptor{left, right}
		r.Cut(&placementpb.Cut{Descriptors: l.ranges})
		wantPresence(t, r, 2, want, "split")
	}
}

func TestLoneReplicaStaysHereWhenOthersJoin(t *testing.T) {
	r, l, _ := newLearner(t, 5, 1)
	r.Cut(l.setReplicas(1, 10, 2, 11))
	if !r.IsHere(1) || r.only(1) || !r.Replicated() {
		t.Errorf("here %v, only %v, replicated %v", r.IsHere(1), r.only(1), r.Replicated())
	}
}

func TestDamageEndsWithTheReplicaID(t *testing.T) {
	r, l, _ := newLearner(t, 5, 1, 2)
	r.Lose(1)
	r.Cut(l.setReplicas(1, 10, 2, 20, 3, 21))
	r.places.tick(10)
	wantPresence(t, r, 1, damaged, "same replica")
	r.Cut(l.setReplicas(1, 22, 2, 20, 3, 21))
	r.places.tick(10)
	wantPresence(t, r, 1, here, "new replica")
}

func TestReplicaThatDoesNotArriveIsNudged(t *testing.T) {
	r, _, _ := newLearner(t, 0, 1, 2)
	var at []int
	for tick := 1; tick <= 1000; tick++ {
		if _, overdue := r.places.tick(10); len(overdue) > 0 {
			at = append(at, tick)
		}
	}
	if want := []int{10, 20, 40, 80, 160, 320, 640, 960}; !slices.Equal(at, want) {
		t.Errorf("nudged at ticks %v, want %v", at, want)
	}
}

// Node 3 is asked first and has no data. No call waits for it.
func TestReplicaWithoutDataIsPassedOver(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		woken := make(chan uint64, 2)
		noData := &rangepb.Error{Kind: rangepb.Stale, RangeID: 1}
		empty := &node{t: t, id: 3, empty: true, behind: true, write: says(noData),
			latch: func(done func(rangepb.LatchAnswer)) { done(rangepb.LatchAnswer{Err: noData}) }}
		full := &node{t: t, id: 2, woken: woken, write: appliedAfter(0, 9),
			latch: func(done func(rangepb.LatchAnswer)) { done(rangepb.LatchAnswer{Term: 4}) }}
		fresh := func() *Ranges {
			r := newRanges(t, newLayout([]string{""}, []uint64{2, 3}).config(fakeWire{2: full, 3: empty}))
			r.learnResolved(1, 3, 0, 0)
			return r
		}
		began := time.Now()
		if _, a := writeOf(fresh()); a.Revision != 9 {
			t.Errorf("write: %+v", a)
		}
		latched := make(chan rangepb.LatchAnswer, 1)
		fresh().Latch(1, 1, &placementpb.TxnID{NodeId: 1, Number: 1}, []mvcc.Access{{Start: []byte("a"), End: []byte("b")}},
			func(a rangepb.LatchAnswer) { latched <- a })
		if a := <-latched; a.Term != 4 {
			t.Errorf("latch: %+v", a)
		}
		if err := awaitOf(fresh()); err != nil {
			t.Errorf("await: %v", err)
		}
		fresh().Wake(1)
		<-woken
		if took := time.Since(began); took > 0 {
			t.Errorf("the calls waited %v", took)
		}
	})
}

func TestWritesFollowANewReplicaSet(t *testing.T) {
	l := newLayout([]string{""}, []uint64{2})
	r := newRanges(t, l.config(fakeWire{2: {t: t, write: appliedAfter(0, 2)}, 3: {t: t, write: appliedAfter(0, 3)}}))
	r.learnLeader(1, 2)
	r.Cut(l.setReplicas(3, 21))
	if _, a := writeOf(r); a.Revision != 3 {
		t.Errorf("%+v", a)
	}
}

func TestRemovedMemberIsForgotten(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		var dialled atomic.Int64
		nodes := fakeWire{2: {t: t, write: func(func(*mvcc.Result, rangepb.WriteAnswer)) {}}}
		cfg := newLayout([]string{""}, []uint64{2}).config(nodes)
		cfg.SilentAfter = time.Second
		cfg.Conn = func(id uint64) (grpc.ClientConnInterface, error) {
			dialled.Add(1)
			return nodes.conn(id)
		}
		r := newRanges(t, cfg)
		r.Cut(&placementpb.Cut{Nodes: &placementpb.NodeList{Nodes: []*placementpb.Node{{NodeId: 1}, {NodeId: 2}}}})
		answered := make(chan rangepb.WriteAnswer, 1)
		r.Write(1, 1, onePut, func(_ *mvcc.Result, a rangepb.WriteAnswer) { answered <- a })
		synctest.Wait()
		began := time.Now()
		r.Cut(&placementpb.Cut{Nodes: &placementpb.NodeList{Nodes: []*placementpb.Node{{NodeId: 1}}}})
		var re *rangepb.Error
		if a := <-answered; !errors.As(a.Err, &re) || re.Kind != rangepb.Unknown || time.Since(began) > 0 {
			t.Errorf("the write in flight, after %v: %+v", time.Since(began), a)
		}
		<-time.After(time.Second)
		before := dialled.Load()
		<-time.After(time.Minute)
		if _, a := writeOf(r); !notLeader(a.Err) || dialled.Load() != before {
			t.Errorf("%d more calls to the removed node; write: %+v", dialled.Load()-before, a)
		}
	})
}

// A replica that has not applied a split is behind. One that names other keys is wrong.
func TestChunkFromBeforeASplitIsNotMalformed(t *testing.T) {
	f := newFeeds(newRanges(t, newLayout([]string{""}, []uint64{2}).config(nil)), taken(0))
	take := func(start, end string) error {
		return f.takeChunk(1, rangepb.Span{Start: []byte("c"), End: []byte("f")},
			&rangepb.Chunk{Span: &rangepb.KeySpan{Start: []byte(start), End: []byte(end)}, UpTo: 9})
	}
	if wider, other := take("c", "k"), take("d", "k"); !isKind(wider, rangepb.Unresolved) || !errors.Is(other, rangewire.ErrMalformed) {
		t.Errorf("a wider span: %v; another span: %v", wider, other)
	}
}
