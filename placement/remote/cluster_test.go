package remote

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/hawser-kv/hawser/placement"
	"github.com/hawser-kv/hawser/placement/client"
	"github.com/hawser-kv/hawser/placement/meta"
	"github.com/hawser-kv/hawser/placement/sequencer"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// cluster is some nodes with the real placement service, client and conversation. Of the
// meta group only Raft is a model: a log that whoever is elected appends to.
type cluster struct {
	t     testing.TB
	nodes []*clusterNode
	rng   func(n int64) int64
	// maxQueued bounds what waits for a node.
	voters, maxQueued int
	// fragile: connections break after some bytes.
	fragile atomic.Bool
	breaks  atomic.Int64

	mu struct {
		sync.Mutex
		term    uint64
		leader  *clusterNode
		entries []entry
	}
}

type entry struct {
	term uint64
	data []byte
}

// clusterNode is a node; those that carry the meta group have a service.
type clusterNode struct {
	c  *cluster
	id uint64

	db     *pebble.DB
	svc    *placement.Service
	member *placement.Member
	wake   chan struct{}
	// The worker's: what Raft says on this node.
	term      uint64
	leads     bool
	applied   int
	confirmed [][]byte
	// deaf is for how many turns of the worker the node does not hear of a new leader.
	deaf atomic.Int64

	address string
	server  *Server
	link    *Link
	client  *client.Client
}

// startCluster starts so many nodes, of which the first voters carry the meta group.
// configure completes the configuration of each client.
func startCluster(t testing.TB, nodes, voters, maxQueued int, configure func(n *clusterNode, cfg *client.Config)) *cluster {
	c := newCluster(t, nodes, voters, maxQueued)
	stop := make(chan struct{})
	var running sync.WaitGroup
	t.Cleanup(running.Wait)
	for _, n := range c.nodes[:c.voters] {
		g := grpc.NewServer()
		n.server.Register(g)
		l, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		n.address = l.Addr().String()
		running.Go(func() { _ = g.Serve(l) }) // until it is stopped
		running.Go(func() { n.work(stop) })
		t.Cleanup(g.Stop)
	}
	t.Cleanup(func() { close(stop) })
	for _, n := range c.nodes {
		n.connect(configure)
	}
	c.elect(c.nodes[0])
	return c
}

// newCluster returns nodes without connections and workers.
func newCluster(t testing.TB, nodes, voters, maxQueued int) *cluster {
	var mu sync.Mutex
	rng := rand.New(rand.NewPCG(1, uint64(nodes)))
	c := &cluster{t: t, voters: voters, maxQueued: maxQueued, rng: func(n int64) int64 {
		mu.Lock()
		defer mu.Unlock()
		return rng.Int64N(n)
	}}
	for i := range nodes {
		c.nodes = append(c.nodes, &clusterNode{c: c, id: uint64(i + 1), wake: make(chan struct{}, 1)})
	}
	for _, n := range c.nodes[:c.voters] {
		n.open()
		n.server = newOpenServer(ServerConfig{ClusterID: testCluster, NodeID: n.id, Service: n.svc, MaxQueuedBytes: c.maxQueued})
	}
	return c
}

func (n *clusterNode) open() {
	var err error
	if n.db, err = pebble.Open("", &pebble.Options{FS: vfs.NewMem(), Logger: quiet{}}); err != nil {
		n.c.t.Fatal(err)
	}
	n.c.t.Cleanup(func() {
		if err := n.db.Close(); err != nil {
			n.c.t.Error(err)
		}
	})
	bootstrap := meta.NewBootstrap(testCluster, [][]byte{[]byte("m")}, []*rangepb.Replica{{NodeId: 1, ReplicaId: 1}})
	if n.svc, err = openService(n.db, placement.Config{Sequencer: sequencer.Config{NewSecret: func() []byte { return make([]byte, placementpb.TokenSecretBytes) },
		Bootstrap: bootstrap}, Wake: n.rouse}); err != nil {
		n.c.t.Fatal(err)
	}
	n.member = placement.NewMember(n.svc, n)
}

type quiet struct{}

func (quiet) Infof(string, ...any)           {}
func (quiet) Errorf(string, ...any)          {}
func (quiet) Fatalf(format string, a ...any) { panic(fmt.Sprintf(format, a...)) }

// connect begins the node's end of the conversation.
func (n *clusterNode) connect(configure func(*clusterNode, *client.Config)) {
	t := n.c.t
	conns := map[uint64]grpc.ClientConnInterface{}
	cfg := LinkConfig{
		Logger: zap.NewNop(), ClusterID: testCluster, NodeID: n.id, MinBackoff: time.Millisecond, MaxBackoff: 10 * time.Millisecond, MaxQueuedBytes: n.c.maxQueued,
		Conn: func(id uint64) (grpc.ClientConnInterface, error) { return conns[id], nil },
	}
	if n.svc != nil {
		cfg.Local = n.svc
	}
	for _, to := range n.c.nodes[:n.c.voters] {
		if to != n {
			cfg.Others = append(cfg.Others, to.id)
			conns[to.id] = n.c.dial(to)
		}
	}
	n.link = NewLink(cfg)
	cc := client.Config{
		ClusterID: testCluster, NodeID: n.id, FirstSession: 1, Link: n.link,
		Range: func(uint64, *placementpb.FromSequencer) {}, NewSession: func(uint64, uint64) {}, Cut: func(*placementpb.Cut) {},
	}
	configure(n, &cc)
	n.client = newRemoteClient(cc)
	n.link.Begin(n.client)
	t.Cleanup(func() {
		n.client.Stop()
		n.link.Stop()
	})
}

func (c *cluster) dial(to *clusterNode) *grpc.ClientConn {
	conn, err := grpc.NewClient(to.address, grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithConnectParams(grpc.ConnectParams{Backoff: backoff.Config{BaseDelay: time.Millisecond, Multiplier: 1.6, MaxDelay: 10 * time.Millisecond}}),
		grpc.WithContextDialer(func(ctx context.Context, address string) (net.Conn, error) {
			conn, err := (&net.Dialer{}).DialContext(ctx, "tcp", address)
			if err != nil || !c.fragile.Load() {
				return conn, err
			}
			f := &fragileConn{Conn: conn, c: c}
			f.left.Store(500 + c.rng(20<<10))
			return f, nil
		}))
	if err != nil {
		c.t.Fatal(err)
	}
	c.t.Cleanup(func() { _ = conn.Close() })
	return conn
}

// fragileConn breaks when so many bytes have passed.
type fragileConn struct {
	net.Conn
	c    *cluster
	left atomic.Int64
}

var errFragile = errors.New("the connection breaks")

func (f *fragileConn) pass(b []byte, through func([]byte) (int, error)) (int, error) {
	n, err := through(b)
	if left := f.left.Add(-int64(n)); left < 0 && f.c.fragile.Load() {
		if left+int64(n) >= 0 {
			f.c.breaks.Add(1)
		}
		return 0, errors.Join(errFragile, f.Close())
	}
	return n, err
}

func (f *fragileConn) Read(b []byte) (int, error)  { return f.pass(b, f.Conn.Read) }
func (f *fragileConn) Write(b []byte) (int, error) { return f.pass(b, f.Conn.Write) }

// elect makes a node the leader of the meta group.
func (c *cluster) elect(n *clusterNode) {
	c.mu.Lock()
	c.mu.term++
	c.mu.leader = n
	c.mu.entries = append(c.mu.entries, entry{term: c.mu.term})
	for _, other := range c.nodes {
		other.deaf.Store(c.rng(20))
	}
	n.deaf.Store(0)
	c.mu.Unlock()
	c.rouse()
}

func (c *cluster) rouse() {
	for _, n := range c.nodes {
		n.rouse()
	}
}

func (n *clusterNode) rouse() {
	select {
	case n.wake <- struct{}{}:
	default:
	}
}

// The node is its own Raft group (placement.Group), as its worker sees it.

func (n *clusterNode) Term() uint64 { return n.term }

func (n *clusterNode) Serving() bool {
	if !n.leads {
		return false
	}
	n.c.mu.Lock()
	defer n.c.mu.Unlock()
	return n.applied > 0 && n.c.mu.entries[n.applied-1].term == n.term
}

func (n *clusterNode) SoleVoter() bool { return n.c.voters == 1 }

// Seconds returns nobody: here the nodes do not vote, the test says who leads.
func (n *clusterNode) Partners() []uint64 { return nil }

// The configuration of this group is fixed, and it shows the sequencer no progress.
func (n *clusterNode) Progress() []*rangepb.ReplicaProgress { return nil }
func (n *clusterNode) ChangePending() bool                  { return false }
func (n *clusterNode) ChangeReplica(*rangepb.ReplicaChange, []byte) error {
	return errors.ErrUnsupported
}

func (n *clusterNode) Propose(data []byte) error {
	n.c.mu.Lock()
	defer n.c.mu.Unlock()
	if n.term == n.c.mu.term { // else it is in the log of a deposed leader alone
		n.c.mu.entries = append(n.c.mu.entries, entry{n.term, data})
		n.c.rouse()
	}
	return nil
}

func (n *clusterNode) ReadIndex(ctx []byte) error {
	n.c.mu.Lock()
	defer n.c.mu.Unlock()
	if n.term == n.c.mu.term {
		n.confirmed = append(n.confirmed, ctx)
		n.rouse()
	}
	return nil
}

func (n *clusterNode) Heir(uint64) (uint64, bool, bool) { return 0, false, false }

func (n *clusterNode) TransferLeader(uint64) error { return errors.New("it is not asked for") }

func (n *clusterNode) Resign() error {
	n.leads = false
	n.c.elect(n)
	return nil
}

// work drives the member, as the store's worker does.
func (n *clusterNode) work(stop chan struct{}) {
	for {
		select {
		case <-stop:
			return
		case <-n.wake:
		}
		if err := n.turn(); err != nil {
			n.c.t.Error(err)
			return
		}
	}
}

// turn is one turn of the worker. n.wake has an element if there is more to do.
func (n *clusterNode) turn() error {
	n.c.mu.Lock()
	if n.deaf.Add(-1) < 0 {
		n.term, n.leads = n.c.mu.term, n.c.mu.leader == n
	}
	news := n.c.mu.entries[n.applied:]
	n.c.mu.Unlock()
	n.member.Drive()
	b := n.db.NewBatch()
	for _, e := range news {
		if e.term > n.term {
			n.term, n.leads = e.term, false // entries tell of their leader, too
			n.deaf.Store(0)
			n.rouse()
			break
		}
		n.applied++
		if err := n.svc.Apply(b, uint64(n.applied), e.term, e.data); err != nil {
			return err
		}
	}
	if err := b.Commit(pebble.NoSync); err != nil {
		return err
	}
	for _, ctx := range n.confirmed {
		n.member.Confirmed(ctx)
	}
	n.confirmed = nil
	n.member.Drive()
	return nil
}

var _ placement.Group = (*clusterNode)(nil)

// writer leads a range on a node: it asks for revisions, one after the other.
type writer struct {
	h       *history
	n       *clusterNode
	rangeID uint64
	seq     uint64
	last    int64
}

// history is what the nodes heard.
type history struct {
	t  *testing.T
	mu sync.Mutex
	// newest revision that a writer heard of.
	newest int64
	// granted has the revisions of each range that its writer heard of, ascending.
	granted map[uint64][]int64
	cuts    []seenCut
	grants  int
	every   int // how often the sequencer moves
	move    func()
}

// seenCut is what a node knew of the ranges when it had a cut.
type seenCut struct {
	node     uint64
	revision int64
	marks    map[uint64]int64
}

func (w *writer) register(session uint64) {
	w.seq = 0
	w.n.client.Send(&placementpb.ToSequencer{Session: session, Body: &placementpb.ToSequencer_Register{
		Register: &placementpb.Register{RangeId: w.rangeID, Epoch: 1, Term: 1}}})
}

func (w *writer) ask(session uint64) {
	w.seq++
	w.n.client.Send(&placementpb.ToSequencer{Session: session, Body: &placementpb.ToSequencer_Grant{
		Grant: &placementpb.GrantRequest{RangeId: w.rangeID, Epoch: 1, Term: 1, Seq: w.seq, Count: 1}}})
}

// hear takes what the sequencer says of the range.
func (w *writer) hear(m *placementpb.FromSequencer) {
	switch b := m.Body.(type) {
	case *placementpb.FromSequencer_Registered:
		if b.Registered.Refused {
			w.h.t.Errorf("r%d is refused: %v", w.rangeID, b.Registered)
			return
		}
		w.ask(m.Session)
	case *placementpb.FromSequencer_Grant:
		g := b.Grant
		if g.Refused {
			w.ask(m.Session) // S is moving
			return
		}
		if g.Seq != w.seq {
			w.h.t.Errorf("r%d: a grant for write %d after the request for %d", w.rangeID, g.Seq, w.seq)
		}
		if g.First <= w.last {
			w.h.t.Errorf("r%d: revision %d after %d", w.rangeID, g.First, w.last)
		}
		w.last = g.First
		w.h.grant(w.rangeID, g.First)
		w.ask(m.Session)
	}
}

func (h *history) grant(rangeID uint64, rev int64) {
	h.mu.Lock()
	h.granted[rangeID] = append(h.granted[rangeID], rev)
	h.newest = max(h.newest, rev)
	h.grants++
	move := h.grants%h.every == 0
	h.mu.Unlock()
	if move {
		h.move()
	}
}

// check says whether each node knew, with each cut, all that was granted up to its revision.
func (h *history) check() {
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, cut := range h.cuts {
		for id, granted := range h.granted {
			i, found := slices.BinarySearch(granted, cut.revision)
			if found {
				i++
			}
			if i > 0 && granted[i-1] > cut.marks[id] {
				h.t.Errorf("node %d: with the cut at %d r%d is at %d, and had revision %d", cut.node, cut.revision, id, cut.marks[id], granted[i-1])
				return
			}
		}
	}
}

// TestMovesAndBreaks: the sequencer moves between nodes while connections break after any
// number of bytes. No revision is granted twice or out of order, every query is answered
// with all that was granted before it was asked (I3), and no cut misses one before it (R6).
func TestMovesAndBreaks(t *testing.T) {
	const voters, queries = 3, 400
	h := &history{t: t, granted: map[uint64][]int64{}, every: 60}
	ready := make(chan struct{})
	c := startCluster(t, 4, voters, 500, func(n *clusterNode, cfg *client.Config) {
		marks := map[uint64]int64{}
		last := uint64(0)
		w := &writer{h: h, n: n, rangeID: map[uint64]uint64{1: 1, 4: 2}[n.id]}
		cfg.Cut = func(cut *placementpb.Cut) {
			if cut.First {
				clear(marks)
			}
			seen := seenCut{n.id, cut.Revision, map[uint64]int64{}}
			for _, m := range cut.Marks {
				marks[m.RangeId] = m.Revision
			}
			for id, rev := range marks {
				seen.marks[id] = rev
			}
			h.mu.Lock()
			defer h.mu.Unlock()
			h.cuts = append(h.cuts, seen)
		}
		cfg.NewSession = func(_, session uint64) {
			if session <= last {
				t.Errorf("node %d: session %d after %d", n.id, session, last)
			}
			last = session
			if w.rangeID != 0 {
				<-ready
				w.register(session)
			}
		}
		if w.rangeID != 0 {
			cfg.Range = func(_ uint64, m *placementpb.FromSequencer) { w.hear(m) }
		}
	})
	h.move = func() { c.elect(c.nodes[c.rng(voters)]) }
	c.fragile.Store(true)
	close(ready)

	var asking sync.WaitGroup
	for _, n := range c.nodes {
		for range 4 {
			asking.Go(func() {
				for range queries {
					n.query(h)
				}
			})
		}
	}
	asking.Wait()
	h.check()
	h.mu.Lock() // cuts still come
	defer h.mu.Unlock()
	t.Logf("%d grants, %d cuts, %d connections broke", h.grants, len(h.cuts), c.breaks.Load())
	if c.breaks.Load() == 0 {
		t.Error("no connection broke: the test shows less than it should")
	}
}

// query asks until S has judged, and checks the answer.
func (n *clusterNode) query(h *history) {
	for {
		h.mu.Lock()
		newest := h.newest
		h.mu.Unlock()
		type answer struct {
			a   *placementpb.QueryAnswer
			err error
		}
		answers := make(chan answer, 2)
		n.client.Query(0, []*placementpb.RangeEpoch{{RangeId: 1, Epoch: 1}, {RangeId: 2, Epoch: 1}},
			func(a *placementpb.QueryAnswer, err error) { answers <- answer{a, err} })
		select {
		case got := <-answers:
			if got.err != nil {
				h.t.Errorf("node %d: a query ends with %v", n.id, got.err)
				return
			}
			if got.a.Refused {
				continue
			}
			if got.a.Revision < newest {
				h.t.Errorf("node %d: asked after revision %d was granted, the answer is %d", n.id, newest, got.a.Revision)
			}
			return
		case <-time.After(time.Minute):
			h.t.Errorf("node %d: a query is not answered", n.id)
			return
		}
	}
}

// silentClock never asks for the time.
type silentClock struct{}

func (silentClock) Ask(bool) *placementpb.ClockReading { return nil }
func (silentClock) Learn(*placementpb.ClockReading)    {}

// newRemoteClient returns the client of an up-to-date node that ignores the time and heartbeats.
func newRemoteClient(cfg client.Config) *client.Client {
	cfg.Clock, cfg.Heartbeat = silentClock{}, func(uint64, *placementpb.Heartbeat) {}
	return client.New(cfg)
}

// openService opens the service of a node that answers no probes.
func openService(db *pebble.DB, cfg placement.Config) (*placement.Service, error) {
	cfg.ExpectEntry, cfg.Follows, cfg.Logger = func(int) {}, func() uint64 { return 0 }, zap.NewNop()
	return placement.Open(db, cfg)
}

// newOpenServer returns a server that admits every node and proxy, unless configure says otherwise.
func newOpenServer(cfg ServerConfig, configure ...func(*ServerConfig)) *Server {
	cfg.Member, cfg.Proxy, cfg.Logger = func(uint64) bool { return true }, func(uint64) error { return nil }, zap.NewNop()
	for _, f := range configure {
		f(&cfg)
	}
	return NewServer(cfg)
}
