package remote

import (
	"errors"
	"sync"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/internal/capacity/batching"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

type rawStream = grpc.BidiStreamingClient[placementpb.ConverseRequest, placementpb.ConverseResponse]

// converse opens a stream of node 1 to node 2.
func converse(t testing.TB, conn *grpc.ClientConn) rawStream {
	t.Helper()
	g, err := placementpb.NewSequencerClient(conn).Converse(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	if err := g.Send(&placementpb.ConverseRequest{Version: conversationVersion, ClusterId: testCluster, NodeId: 1, To: 2}); err != nil {
		t.Fatal(err)
	}
	return g
}

func encoded(t testing.TB, m proto.Message) []byte {
	t.Helper()
	b, err := proto.Marshal(m)
	if err != nil {
		t.Fatal(err)
	}
	return b
}

// TestANodeHasOneConversation: of streams that a node opens at once, one stays, and is the
// one on which the sequencer is heard.
func TestANodeHasOneConversation(t *testing.T) {
	n := startMetaNode(t, 2)
	conns := []*grpc.ClientConn{n.dial(t), n.dial(t), n.dial(t), n.dial(t)}
	for range 20 {
		const streams = 16
		type heard struct {
			m   *placementpb.FromSequencer
			err error
		}
		first := make(chan heard, streams)
		ended := make(chan error, streams)
		var opened sync.WaitGroup
		for i := range streams {
			g := converse(t, conns[i%len(conns)])
			opened.Add(1)
			go func() {
				for said := false; ; said = true {
					resp, err := g.Recv()
					if !said {
						opened.Done()
					}
					if err != nil {
						ended <- err
						return
					}
					for _, b := range resp.Messages {
						m := &placementpb.FromSequencer{}
						first <- heard{m, proto.Unmarshal(b, m)}
					}
				}
			}()
		}
		opened.Wait()
		for range streams - 1 {
			if err := <-ended; status.Code(err) != codes.Aborted {
				t.Fatalf("a stream ends with %v", err)
			}
		}
		n.say(1, hello(5))
		select {
		case h := <-first:
			if h.err != nil || h.m.Epoch != 5 {
				t.Fatalf("heard %v, %v", h.m, h.err)
			}
		case err := <-ended:
			t.Fatalf("the last stream ends with %v", err)
		case <-time.After(time.Minute):
			t.Fatal("the stream that stays is not attached")
		}
	}
}

// TestNothingComesLate: once a node has begun another conversation, nothing more of the one
// before reaches the service, though its reader may still hold messages.
func TestNothingComesLate(t *testing.T) {
	n := startMetaNode(t, 2)
	old := converse(t, n.dial(t))
	if _, err := old.Recv(); err != nil {
		t.Fatal(err)
	}
	n.server.mu.Lock()
	before := n.server.mu.conversations[1]
	n.server.mu.Unlock()
	if !before.give(n.server.cfg.Service, []*placementpb.ToSequencer{said(1)}) {
		t.Fatal("a message of the node does not pass")
	}
	if _, err := converse(t, n.dial(t)).Recv(); err != nil {
		t.Fatal(err)
	}
	if before.give(n.server.cfg.Service, []*placementpb.ToSequencer{said(2)}) || len(n.heard) != 1 {
		t.Errorf("the service heard %v", n.heard)
	}
	if _, err := old.Recv(); status.Code(err) != codes.Aborted {
		t.Errorf("the older conversation ends with %v", err)
	}
}

// TestWhoDoesNotListenCostsLittle: what waits for a node is bounded. Beyond that its
// conversation ends, and nothing is said on it after what was dropped.
func TestWhoDoesNotListenCostsLittle(t *testing.T) {
	const limit, size, many = 1 << 20 / payloadDiscount, 32 << 10, 200
	n := startMetaNode(t, 2, func(cfg *ServerConfig) { cfg.MaxQueuedBytes = limit })
	g := converse(t, n.dial(t))
	if _, err := g.Recv(); err != nil {
		t.Fatal(err)
	}
	// More than the limit and what the connection holds on the way.
	big := hello(0)
	big.Body = &placementpb.FromSequencer_Decided{Decided: &placementpb.Decided{
		Entry: &placementpb.Decided_Txn{Txn: &placementpb.DecidedTxn{Effects: make([]byte, size)}}}}
	for i := range uint64(many) {
		big.Epoch = i + 1
		n.say(1, big)
	}
	last := uint64(0)
	for {
		resp, err := g.Recv()
		if err != nil {
			if status.Code(err) != codes.ResourceExhausted {
				t.Errorf("the conversation ends with %v", err)
			}
			break
		}
		for _, b := range resp.Messages {
			m := &placementpb.FromSequencer{}
			if err := proto.Unmarshal(b, m); err != nil {
				t.Fatal(err)
			}
			if m.Epoch != last+1 {
				t.Fatalf("message %d comes after %d", m.Epoch, last)
			}
			last = m.Epoch
		}
	}
	if last == many {
		t.Error("all was kept")
	}
}

// TestQueueEndsWithWhatItDrops: what comes after it is dropped, too, also when there is room
// again.
func TestQueueEndsWithWhatItDrops(t *testing.T) {
	q := newQueue(10 << 10)
	m := hello(1)
	m.Body = &placementpb.FromSequencer_Cut{Cut: &placementpb.Cut{Marks: make([]*placementpb.Mark, 1<<10)}}
	taken := 0
	for q.push(m) {
		taken++
	}
	stop := errors.New("enough")
	sent := 0
	err := q.send(nil, new(batching.PacedLoop), func(messages [][]byte) error {
		if q.push(hello(2)) {
			t.Error("a message passes after one that was dropped")
		}
		if sent += len(messages); sent == taken {
			return stop
		}
		return nil
	})
	if !errors.Is(err, stop) || sent != taken {
		t.Errorf("%d of %d messages are sent: %v", sent, taken, err)
	}
}
