package remote

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"math/rand"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/test/bufconn"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/proxy/watch"
	rangeremote "github.com/hawser-kv/hawser/range/remote"
	"github.com/hawser-kv/hawser/tests/support/bubble"
	"github.com/hawser-kv/hawser/tests/support/history"
)

// feedNode is a node whose replicas apply what the test tells them to, and which serves
// their feeds over gRPC.
type feedNode struct {
	node
	db     *pebble.DB
	server *rangeremote.Server
	grpc   *grpc.Server
	pipe   *bufconn.Listener

	mu       sync.Mutex
	ranges   map[uint64]*replicaState
	conns    []net.Conn
	memory   bool // it tells of what it applies
	refusing bool // it serves no feed
}

type replicaState struct {
	desc     *rangepb.RangeDescriptor
	resolved int64
	// log is what is still to be applied.
	log []func()
}

func newFeedNode(t *testing.T) *feedNode {
	t.Helper()
	opts := mvcc.EngineOptions(vfs.NewMem())
	opts.Logger = quiet{}
	db, err := pebble.Open("", opts)
	if err != nil {
		t.Fatal(err)
	}
	store, err := mvcc.Open(db, mvcc.NoHost, mvcc.Options{})
	if err != nil {
		t.Fatal(err)
	}
	n := &feedNode{node: node{t: t, store: store}, db: db, ranges: map[uint64]*replicaState{}, pipe: bufconn.Listen(1 << 16)}
	n.server = rangeremote.NewServer(rangeremote.Config{ClusterID: cluster, Ranges: n, FeedBytes: 1 << 10, Caller: func(context.Context) rangeremote.Subscriber { return rangeremote.Subscriber{} }})
	n.grpc = grpc.NewServer()
	n.server.Register(n.grpc)
	served := make(chan struct{})
	go func() {
		defer close(served)
		_ = n.grpc.Serve(n.pipe) // until it is stopped
	}()
	t.Cleanup(func() {
		n.grpc.Stop()
		<-served
		_ = db.Close()
	})
	return n
}

// boundary tells the counts of the store that a range begins at key.
func (n *feedNode) boundary(key []byte) {
	if err := n.store.EnsureBoundary(key); err != nil {
		n.t.Error(err)
	}
}

func (n *feedNode) dial(t *testing.T) *grpc.ClientConn {
	t.Helper()
	conn, err := grpc.NewClient("passthrough:///n", grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithContextDialer(func(ctx context.Context, _ string) (net.Conn, error) {
			c, err := n.pipe.DialContext(ctx)
			if err == nil {
				n.mu.Lock()
				n.conns = append(n.conns, c)
				n.mu.Unlock()
			}
			return c, err
		}))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = conn.Close() })
	return conn
}

// cut breaks the connections to the node.
func (n *feedNode) cut() {
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, c := range n.conns {
		_ = c.Close()
	}
	n.conns = nil
}

func (n *feedNode) state(id uint64) (desc *rangepb.RangeDescriptor, resolved int64, ok bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	s := n.ranges[id]
	if s == nil || s.desc == nil || n.refusing {
		return nil, 0, false
	}
	return s.desc, s.resolved, true
}

func (n *feedNode) Resolved(id uint64) (int64, bool) {
	_, resolved, ok := n.state(id)
	return resolved, ok
}

func (n *feedNode) Check(pieces []rangepb.Piece) error {
	for _, p := range pieces {
		desc, resolved, ok := n.state(p.RangeID)
		switch {
		case !ok || resolved < p.Resolve || desc.Epoch < p.Epoch:
			return &rangepb.Error{Kind: rangepb.Unresolved, RangeID: p.RangeID}
		case !desc.Span().Covers(p.Span()):
			return &rangepb.Error{Kind: rangepb.Stale, RangeID: p.RangeID}
		}
	}
	return nil
}

func (n *feedNode) Events(pieces []rangepb.Piece, from mvcc.Place, upTo int64, limit mvcc.EventsLimit, pause func() error) (mvcc.EventsPart, error) {
	if err := n.Check(pieces); err != nil {
		return mvcc.EventsPart{}, err
	}
	return n.node.Events(pieces, from, upTo, limit, pause)
}

func (n *feedNode) Replica(id uint64) (rangepb.Span, int64, error) {
	desc, resolved, ok := n.state(id)
	if !ok {
		return rangepb.Span{}, 0, &rangepb.Error{Kind: rangepb.Unresolved, RangeID: id}
	}
	return desc.Span(), resolved, nil
}

func (n *feedNode) PendingOf(id uint64) ([]mvcc.PendingSpan, error) {
	desc, _, ok := n.state(id)
	if !ok {
		return nil, &rangepb.Error{Kind: rangepb.Unresolved, RangeID: id}
	}
	return n.store.PendingIn(desc.Start, desc.End), nil
}

// cluster of feeds: two nodes with all ranges, and a proxy that follows them.
type feedWorld struct {
	t        *testing.T
	rnd      *rand.Rand
	nodes    map[uint64]*feedNode
	master   *feedNode // what is granted is applied here at once
	l        *layout
	lmu      sync.Mutex
	rev      int64
	last     map[uint64]int64
	frontier *watch.Frontier
	service  *watch.Hub
	feeds    *Feeds
}

func newFeedWorld(t *testing.T, seed int64) *feedWorld {
	w := &feedWorld{
		t: t, rnd: rand.New(rand.NewSource(seed)), nodes: map[uint64]*feedNode{2: newFeedNode(t), 3: newFeedNode(t)},
		master: newFeedNode(t), l: newLayout([]string{"", "g", "p"}, []uint64{2, 3}), rev: 1, last: map[uint64]int64{},
	}
	conns := map[uint64]*grpc.ClientConn{}
	for id, n := range w.nodes {
		conns[id] = n.dial(t)
		n.memory = true
		for _, d := range w.l.ranges {
			n.ranges[d.RangeId] = &replicaState{desc: d, resolved: 1}
			n.boundary(d.Start)
		}
	}
	for _, d := range w.l.ranges {
		w.last[d.RangeId] = 1
	}
	cfg := w.l.config(nil)
	cfg.Descriptor = func(id uint64) *rangepb.RangeDescriptor {
		w.lmu.Lock()
		defer w.lmu.Unlock()
		return w.l.descriptor(id)
	}
	cfg.Lookup = func(key []byte) *rangepb.RangeDescriptor {
		w.lmu.Lock()
		defer w.lmu.Unlock()
		return w.l.lookup(key)
	}
	cfg.Conn = func(id uint64) (grpc.ClientConnInterface, error) { return conns[id], nil }
	r := newWithDefaults(cfg)
	w.frontier = watch.NewFrontier()
	h := &History{}
	w.service = newWatchService(w.frontier, watch.Config{
		History:        h,
		EventsComplete: func(start, end []byte, after int64) int64 { return w.feeds.EventsComplete(start, end, after) },
	})
	w.feeds = newFeeds(r, w.service)
	h.Feeds = w.feeds
	tasks := background.NewGroup(background.System{})
	w.service.StartTasks(tasks)
	t.Cleanup(func() {
		r.Close()
		tasks.Stop()
		tasks.Wait()
	})
	w.cut(true, w.l.ranges...)
	return w
}

func (w *feedWorld) cut(first bool, changed ...*rangepb.RangeDescriptor) {
	c := &placementpb.Cut{Revision: w.rev, First: first, Descriptors: changed}
	w.lmu.Lock()
	for _, d := range w.l.ranges {
		c.Marks = append(c.Marks, &placementpb.Mark{RangeId: d.RangeId, Revision: w.last[d.RangeId]})
	}
	w.lmu.Unlock()
	w.service.Cut(c)
	w.feeds.Cut(c)
}

// log has every node apply something of a range, later.
func (w *feedWorld) log(id uint64, apply func(n *feedNode, s *replicaState)) {
	for _, n := range []*feedNode{w.nodes[2], w.nodes[3]} {
		n.mu.Lock()
		s := n.ranges[id]
		s.log = append(s.log, func() { apply(n, s) })
		n.mu.Unlock()
	}
}

func (w *feedWorld) apply(n *feedNode, rev int64, effects []mvcc.Effect) {
	b := n.db.NewBatch()
	if err := n.store.Apply(b, rev, effects); err != nil {
		w.t.Error(err)
	}
	if err := b.Commit(pebble.NoSync); err != nil {
		w.t.Error(err)
	}
}

func (w *feedWorld) write() {
	first := randomKey(w.rnd)
	d := w.l.lookup(first) // it has a key
	key := func() []byte {
		for {
			if k := randomKey(w.rnd); d.Span().Contains(k) {
				return k
			}
		}
	}
	req := &mvcc.Request{Put: &pb.PutRequest{Key: key(), Value: bytes.Repeat([]byte("v"), w.rnd.Intn(30))}}
	env := mvcc.Env{SpanKeys: 3}
	if w.rnd.Intn(6) == 0 {
		from, to := key(), key()
		if bytes.Compare(from, to) >= 0 {
			return
		}
		req = &mvcc.Request{DeleteRange: &pb.DeleteRangeRequest{Key: from, RangeEnd: to}}
	}
	v, err := w.master.store.View(newest)
	if err != nil {
		w.t.Fatal(err)
	}
	res, err := mvcc.Evaluate(v, req, env)
	if err != nil {
		w.t.Fatal(err)
	}
	_ = v.Close()
	if len(res.Effects) == 0 {
		return
	}
	w.rev++
	rev := w.rev
	w.last[d.RangeId] = rev
	w.apply(w.master, rev, res.Effects)
	w.log(d.RangeId, func(n *feedNode, s *replicaState) {
		w.apply(n, rev, res.Effects)
		events := make([]mvcc.Event, len(res.Effects))
		for i, e := range res.Effects {
			events[i] = mvcc.EventOf(e, rev)
		}
		n.mu.Lock()
		chunk := rangepb.FeedChunk{RangeID: d.RangeId, Span: s.desc.Span(), After: s.resolved, UpTo: rev}
		s.resolved = rev
		tell := n.memory
		n.mu.Unlock()
		if tell {
			n.server.Applied(chunk, events)
		}
	})
	if w.rnd.Intn(3) > 0 {
		w.cut(false)
	}
}

// split cuts a range; the nodes apply it in the order of its log.
func (w *feedWorld) split() {
	i := w.rnd.Intn(len(w.l.ranges))
	d := w.l.ranges[i]
	key := randomKey(w.rnd)
	if len(w.l.ranges) > 8 || !d.Span().Contains(key) || bytes.Equal(d.Start, key) {
		return
	}
	id := uint64(100 + w.rev)
	left := &rangepb.RangeDescriptor{RangeId: d.RangeId, Epoch: d.Epoch + 1, Start: d.Start, End: key, Replicas: d.Replicas}
	right := &rangepb.RangeDescriptor{RangeId: id, Epoch: d.Epoch + 1, Start: key, End: d.End, Replicas: d.Replicas}
	s := w.last[d.RangeId]
	for _, r := range w.l.ranges {
		if r.RangeId == id {
			return
		}
	}
	w.last[id] = s
	for _, n := range w.nodes {
		n.mu.Lock()
		state := n.ranges[d.RangeId]
		state.log = append(state.log, func() {
			n.boundary(key)
			n.mu.Lock()
			defer n.mu.Unlock()
			state.desc, state.resolved = left, max(state.resolved, s)
			if other := n.ranges[id]; other.desc == nil {
				other.desc, other.resolved = right, s
			}
		})
		n.ranges[id] = &replicaState{}
		n.mu.Unlock()
	}
	w.lmu.Lock()
	w.l.ranges = slices.Insert(slices.Clone(w.l.ranges), i+1, right)
	w.l.ranges[i] = left
	w.lmu.Unlock()
	w.cut(false, left, right)
}

// advance has a node apply the next of a range, if it may.
func (w *feedWorld) advance(n *feedNode) bool {
	n.mu.Lock()
	var ids []uint64
	for id, s := range n.ranges {
		if len(s.log) > 0 && s.desc != nil {
			ids = append(ids, id)
		}
	}
	if len(ids) == 0 {
		n.mu.Unlock()
		return false
	}
	slices.Sort(ids)
	s := n.ranges[ids[w.rnd.Intn(len(ids))]]
	next := s.log[0]
	s.log = s.log[1:]
	n.mu.Unlock()
	next()
	return true
}

// When no node that has a replica is there, each is asked at ever longer pauses.
func TestFeedsRestWhenAllNodesFail(t *testing.T) {
	l := newLayout([]string{""}, []uint64{2, 3})
	asked := make(chan struct{}, 1000)
	cfg := l.config(nil)
	cfg.Conn = func(uint64) (grpc.ClientConnInterface, error) {
		asked <- struct{}{}
		return nil, errors.New("the node is gone")
	}
	r := newWithDefaults(cfg)
	defer r.Close()
	began := time.Now()
	newFeeds(r, taken(0)).Cut(&placementpb.Cut{First: true, Descriptors: l.ranges})
	for range 9 {
		<-asked
	}
	// One of the two nodes was asked five times.
	if least, took := feedBackoff(1)+feedBackoff(2)+feedBackoff(3)+feedBackoff(4), time.Since(began); took < least {
		t.Errorf("nine attempts took %v, the pauses alone are %v", took, least)
	}
}

// halfBroken is a connection whose streams cannot send, and do not tell their receiver.
type halfBroken struct{ grpc.ClientConnInterface }

func (halfBroken) NewStream(ctx context.Context, _ *grpc.StreamDesc, _ string, _ ...grpc.CallOption) (grpc.ClientStream, error) {
	return halfBrokenStream{ctx: ctx}, nil
}

type halfBrokenStream struct {
	grpc.ClientStream
	ctx context.Context
}

func (halfBrokenStream) SendMsg(any) error { return io.EOF }

func (s halfBrokenStream) RecvMsg(any) error {
	<-s.ctx.Done()
	return s.ctx.Err()
}

func TestFeedsLeaveAStreamThatCannotSend(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		l := newLayout([]string{""}, []uint64{2, 3})
		var asked atomic.Int64
		cfg := l.config(nil)
		cfg.Conn = func(uint64) (grpc.ClientConnInterface, error) {
			asked.Add(1)
			return halfBroken{}, nil
		}
		r := newWithDefaults(cfg)
		defer r.Close()
		service := newWatchService(watch.NewFrontier(), watch.Config{})
		newFeeds(r, service).Cut(&placementpb.Cut{First: true, Descriptors: l.ranges})
		synctest.Wait()
		if got := asked.Load(); got != 2 {
			t.Errorf("%d nodes were asked, want both", got)
		}
	})
}

// Watchers of a proxy without data get every event once and in order, from replicas that
// lag, break off, forget to tell, write deletions out, and are split.
func TestFeedsFromReplicasThatFail(t *testing.T) {
	for seed := range int64(6) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			w := newFeedWorld(t, seed)
			ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
			defer cancel()
			c := w.service.Open()
			defer c.Close()
			c.Create(watch.CreateRequest{Start: []byte("\x00"), End: []byte("\x00"), StartRevision: 1, WatchID: 1, Current: 1, Compacted: -1}, watch.AdmitAll)
			for range 600 {
				switch n := w.nodes[2+uint64(w.rnd.Intn(2))]; w.rnd.Intn(14) {
				case 0:
					w.split()
				case 1:
					if w.rnd.Intn(4) == 0 {
						n.cut()
					}
				case 2:
					w.lmu.Lock()
					id := w.l.ranges[w.rnd.Intn(len(w.l.ranges))].RangeId
					w.lmu.Unlock()
					w.feeds.Move(id)
				case 3:
					n.mu.Lock()
					n.memory, n.refusing = w.rnd.Intn(3) > 0, w.rnd.Intn(4) == 0
					n.mu.Unlock()
				case 4:
					if _, err := n.store.MaterialiseStep(2); err != nil {
						t.Fatal(err)
					}
					n.server.HistoryGrew()
				case 5, 6, 7:
					w.advance(n)
					w.advance(n)
				default:
					w.write()
				}
			}
			// Nothing fails any more: everything is applied, written out and told.
			for _, n := range w.nodes {
				for w.advance(n) {
				}
				for did := (mvcc.Materialised{}); !did.Done || n.store.Pending() > 0; {
					var err error
					if did, err = n.store.MaterialiseStep(100); err != nil {
						t.Fatal(err)
					}
				}
				n.mu.Lock()
				n.memory, n.refusing = true, false
				for id, s := range n.ranges { // as after a snapshot, which is how a replica misses entries
					n.server.Applied(rangepb.FeedChunk{RangeID: id, Span: s.desc.Span(), After: s.resolved, UpTo: s.resolved}, nil)
				}
				n.mu.Unlock()
				n.server.HistoryGrew()
			}
			w.cut(false)
			for _, d := range w.l.ranges {
				w.feeds.Move(d.RangeId)
			}
			var want []string
			n := w.nodes[2]
			if err := history.Events(n.store, []byte{}, nil, 0, math.MaxInt64-1, false, func(e mvcc.Event) (bool, error) {
				want = append(want, fmt.Sprintf("%d %q %v", e.Revision, e.Kv.Key, e.Delete))
				return true, nil
			}); err != nil {
				t.Fatal(err)
			}
			var got []string
			for len(got) < len(want) {
				rs, err := c.Next(ctx)
				if err != nil {
					t.Fatalf("%v after %d events of %d; frontier %d of %d, lagging %v", err, len(got), len(want), w.frontier.Complete(nil, nil), w.rev, w.frontier.Lagging())
				}
				messages, err := history.Messages(nil, rs...)
				must(t, err)
				for _, m := range messages {
					if m.Canceled {
						t.Fatalf("canceled: %v", m)
					}
					for _, e := range m.Events {
						got = append(got, fmt.Sprintf("%d %q %v", e.Kv.ModRevision, e.Kv.Key, e.Type == mvccpb.DELETE))
					}
				}
			}
			if !slices.Equal(got, want) {
				t.Errorf("got\n%v\nwant\n%v", got, want)
			}
		})
	}
}
