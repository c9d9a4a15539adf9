package remote

import (
	"context"
	"errors"
	"net"
	"sync"
	"testing"
	"time"

	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/test/bufconn"

	"github.com/hawser-kv/hawser/proto/placementpb"
)

// fakeService is the placement service of a node: it keeps what it is told, and says what
// the test wants.
type fakeService struct {
	mu      sync.Mutex
	heard   []*placementpb.ToSequencer
	deliver map[uint64]func(*placementpb.FromSequencer)
	changed chan struct{}
}

func newFakeService() *fakeService {
	return &fakeService{deliver: map[uint64]func(*placementpb.FromSequencer){}, changed: make(chan struct{}, 1)}
}

func (s *fakeService) Attach(node uint64, deliver func(*placementpb.FromSequencer)) func() {
	s.mu.Lock()
	s.deliver[node] = deliver
	s.mu.Unlock()
	s.change()
	return func() {}
}

func (s *fakeService) Receive(m *placementpb.ToSequencer) {
	s.mu.Lock()
	s.heard = append(s.heard, m)
	s.mu.Unlock()
	s.change()
}

func (s *fakeService) ReceiveAll(batch []*placementpb.ToSequencer) {
	for _, m := range batch {
		s.Receive(m)
	}
}

func (s *fakeService) Query(uint64, uint64, uint64, []*placementpb.RangeEpoch, []int64) (int64, int64, bool) {
	return 7, 3, true
}

func (s *fakeService) say(node uint64, m *placementpb.FromSequencer) {
	s.mu.Lock()
	deliver := s.deliver[node]
	s.mu.Unlock()
	deliver(m)
}

func (s *fakeService) change() {
	select {
	case s.changed <- struct{}{}:
	default:
	}
}

// wait waits until cond holds. One goroutine waits.
func (s *fakeService) wait(t *testing.T, what string, cond func() bool) {
	t.Helper()
	for {
		s.mu.Lock()
		ok := cond()
		s.mu.Unlock()
		if ok {
			return
		}
		select {
		case <-s.changed:
		case <-time.After(time.Minute):
			t.Fatalf("it never came: %s", what)
		}
	}
}

// fakeClient is a node's client.
type fakeClient struct {
	heard  chan *placementpb.FromSequencer
	starts chan struct{}
}

func newFakeClient() *fakeClient {
	return &fakeClient{make(chan *placementpb.FromSequencer, 1000), make(chan struct{}, 1000)}
}

func (c *fakeClient) Deliver(m *placementpb.FromSequencer) { c.heard <- m }
func (c *fakeClient) Start()                               { c.starts <- struct{}{} }

// metaNode is a node that carries the meta group.
type metaNode struct {
	*fakeService
	server *Server
	pipe   *bufconn.Listener
	grpc   *grpc.Server
}

const testCluster = 99

func startMetaNode(t *testing.T, id uint64, configure ...func(*ServerConfig)) *metaNode {
	n := &metaNode{fakeService: newFakeService(), pipe: bufconn.Listen(1 << 16), grpc: grpc.NewServer()}
	n.server = newOpenServer(ServerConfig{ClusterID: testCluster, NodeID: id, Service: n}, configure...)
	n.server.Register(n.grpc)
	served := make(chan struct{})
	go func() {
		defer close(served)
		_ = n.grpc.Serve(n.pipe) // until it is stopped
	}()
	t.Cleanup(func() { n.grpc.Stop(); <-served })
	return n
}

func (n *metaNode) dial(t *testing.T) *grpc.ClientConn {
	t.Helper()
	conn, err := grpc.NewClient("passthrough:///node", grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithContextDialer(func(ctx context.Context, _ string) (net.Conn, error) { return n.pipe.DialContext(ctx) }))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = conn.Close() })
	return conn
}

func hello(epoch uint64) *placementpb.FromSequencer {
	return &placementpb.FromSequencer{ClusterId: testCluster, Epoch: epoch}
}

func said(number uint64) *placementpb.ToSequencer {
	return &placementpb.ToSequencer{ClusterId: testCluster, NodeId: 1, Session: number}
}

// TestLinkFollowsTheHighestEpoch: what the client says goes to the sequencer of the highest
// epoch that was heard, wherever it is, in order, and never back to an older one (R3, R6).
func TestLinkFollowsTheHighestEpoch(t *testing.T) {
	here, there := newFakeService(), startMetaNode(t, 2)
	conn := there.dial(t)
	l := NewLink(LinkConfig{Logger: zap.NewNop(), ClusterID: testCluster, NodeID: 1, Local: here, Others: []uint64{2},
		Conn: func(uint64) (grpc.ClientConnInterface, error) { return conn, nil }})
	c := newFakeClient()
	l.Begin(c)
	defer l.Stop()
	there.wait(t, "the node's stream", func() bool { return there.deliver[1] != nil })

	there.say(1, hello(5))
	if m := <-c.heard; m.Epoch != 5 {
		t.Fatalf("heard %v", m)
	}
	here.say(1, hello(4)) // an older one: the client drops what it says
	<-c.heard
	const many = 500
	for i := range uint64(many) {
		l.Send(said(i))
	}
	there.wait(t, "what was said", func() bool { return len(there.heard) == many })
	for i, m := range there.heard {
		if m.Session != uint64(i) {
			t.Fatalf("message %d arrives as number %d", m.Session, i)
		}
	}
	if _, _, ok := l.Query(1, 1, 0, nil, nil); ok {
		t.Error("a query is answered in memory by a node without the sequencer")
	}

	here.say(1, hello(6))
	<-c.heard
	l.Send(said(1000))
	if len(here.heard) != 1 || here.heard[0].Session != 1000 {
		t.Errorf("the new sequencer heard %v", here.heard)
	}
	if rev, _, ok := l.Query(1, 1, 0, nil, nil); !ok || rev != 7 {
		t.Error("the sequencer of this node does not answer in memory")
	}
}

// TestBrokenStreamEndsTheSession: if the sequencer that is followed was at its other end.
func TestBrokenStreamEndsTheSession(t *testing.T) {
	there, other := startMetaNode(t, 2), startMetaNode(t, 3)
	conns := map[uint64]*grpc.ClientConn{2: there.dial(t), 3: other.dial(t)}
	l := NewLink(LinkConfig{Logger: zap.NewNop(), ClusterID: testCluster, NodeID: 1, Others: []uint64{2, 3},
		Conn: func(id uint64) (grpc.ClientConnInterface, error) { return conns[id], nil }})
	c := newFakeClient()
	l.Begin(c)
	defer l.Stop()
	there.wait(t, "the node's stream", func() bool { return there.deliver[1] != nil })
	other.wait(t, "the node's stream", func() bool { return other.deliver[1] != nil })
	there.say(1, hello(5))
	<-c.heard

	other.grpc.Stop()
	if len(c.starts) != 0 {
		t.Error("the session ended with a stream that did not carry it")
	}
	there.grpc.Stop()
	<-c.starts
	l.Send(said(1)) // lost, and nobody waits
}

// TestStrangersAreRefused: of another cluster, of another release, to another node, and who
// speaks for somebody else.
func TestStrangersAreRefused(t *testing.T) {
	n := startMetaNode(t, 2)
	client := placementpb.NewSequencerClient(n.dial(t))
	good := func() *placementpb.ConverseRequest {
		return &placementpb.ConverseRequest{Version: conversationVersion, ClusterId: testCluster, NodeId: 1, To: 2}
	}
	for name, spoil := range map[string]func(*placementpb.ConverseRequest){
		"cluster": func(m *placementpb.ConverseRequest) { m.ClusterId++ },
		"version": func(m *placementpb.ConverseRequest) { m.Version++ },
		"node":    func(m *placementpb.ConverseRequest) { m.To++ },
		"itself":  func(m *placementpb.ConverseRequest) { m.NodeId = 2 },
		"nobody":  func(m *placementpb.ConverseRequest) { m.NodeId = 0 },
	} {
		g, err := client.Converse(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		m := good()
		spoil(m)
		if err := g.Send(m); err != nil {
			t.Fatal(err)
		}
		if _, err := g.Recv(); err == nil {
			t.Errorf("%s: not refused", name)
		}
	}
	if len(n.deliver) != 0 {
		t.Error("a stranger is attached")
	}

	for name, b := range map[string][]byte{"garbage": {0xff, 0xff}, "another node": {0x10, 0x07}} {
		g, err := client.Converse(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		if err := errors.Join(g.Send(good()), g.Send(&placementpb.ConverseRequest{Messages: [][]byte{b}})); err != nil {
			t.Fatal(err)
		}
		if m, err := g.Recv(); err != nil || m.NodeId != 2 || m.ClusterId != testCluster || m.Version != conversationVersion {
			t.Fatalf("%s: the node says %v, %v", name, m, err)
		}
		if _, err := g.Recv(); err == nil {
			t.Errorf("%s: not refused", name)
		}
	}
	if len(n.heard) != 0 {
		t.Error("the service heard of it")
	}
}
