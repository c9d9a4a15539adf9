package remote

import (
	"sync"
	"sync/atomic"
	"testing"

	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/test/bufconn"
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/proto/placementpb"
)

// deafServer says hello on each stream, and listens when it is told to.
type deafServer struct {
	placementpb.UnimplementedSequencerServer
	streams atomic.Int64
	listen  chan struct{}
	heard   chan uint64 // the sessions of what it heard; it is closed when the first stream ends
}

func (s *deafServer) Converse(g grpc.BidiStreamingServer[placementpb.ConverseRequest, placementpb.ConverseResponse]) error {
	if _, err := g.Recv(); err != nil {
		return err
	}
	b, err := proto.Marshal(hello(1))
	if err != nil {
		return err
	}
	if err := g.Send(&placementpb.ConverseResponse{Version: conversationVersion, ClusterId: testCluster, NodeId: 2}); err != nil {
		return err
	}
	if err := g.Send(&placementpb.ConverseResponse{Messages: [][]byte{b}}); err != nil {
		return err
	}
	if s.streams.Add(1) > 1 {
		<-g.Context().Done()
		return nil
	}
	defer close(s.heard)
	<-s.listen
	for {
		req, err := g.Recv()
		if err != nil {
			return err
		}
		for _, b := range req.Messages {
			m := &placementpb.ToSequencer{}
			if err := proto.Unmarshal(b, m); err != nil {
				return err
			}
			s.heard <- m.Session
		}
	}
}

// TestASequencerThatDoesNotListenEndsTheSession: what waits for it is bounded. Beyond that
// the stream ends, and the session with it, without a gap before the end; then there is
// another stream.
func TestASequencerThatDoesNotListenEndsTheSession(t *testing.T) {
	// More than the limit and what the connection holds on the way.
	const limit, size, many = 1 << 20 / payloadDiscount, 32 << 10, 200
	s := &deafServer{listen: make(chan struct{}), heard: make(chan uint64, 10_000)}
	n := &metaNode{pipe: bufconn.Listen(1 << 16), grpc: grpc.NewServer()}
	placementpb.RegisterSequencerServer(n.grpc, s)
	var serving sync.WaitGroup
	serving.Go(func() { _ = n.grpc.Serve(n.pipe) }) // until it is stopped
	defer serving.Wait()
	defer n.grpc.Stop()
	conn := n.dial(t)
	l := NewLink(LinkConfig{Logger: zap.NewNop(), ClusterID: testCluster, NodeID: 1, Others: []uint64{2}, MaxQueuedBytes: limit,
		Conn: func(uint64) (grpc.ClientConnInterface, error) { return conn, nil }})
	c := newFakeClient()
	l.Begin(c)
	defer l.Stop()
	<-c.heard

	// Nothing here waits for the server: a worker may be the one who speaks.
	for i := range uint64(many) {
		m := said(i + 1)
		m.Body = &placementpb.ToSequencer_TxnCommit{TxnCommit: &placementpb.TxnCommit{
			Participants: []*placementpb.Participant{{Effects: make([]byte, size)}}}}
		l.Send(m)
	}
	<-c.starts
	close(s.listen)
	last := uint64(0)
	for session := range s.heard {
		if session != last+1 {
			t.Errorf("message %d comes after %d", session, last)
		}
		last = session
	}
	if last == many {
		t.Error("all was kept")
	}
	<-c.heard // on the next stream
}

// TestInboxGivesTurns: whoever speaks, and however many do, one message is delivered at a
// time, and those of one speaker in order. Who posts does not wait.
func TestInboxGivesTurns(t *testing.T) {
	const speakers, many = 4, 2000
	var delivering atomic.Bool
	type speaker struct{ node, session uint64 }
	last := map[speaker]uint64{}
	var in *inbox
	in = newInbox(speakers, func(from uint64, m *placementpb.FromSequencer) {
		if delivering.Swap(true) {
			t.Error("two messages at once")
		}
		s := speaker{from, m.Session}
		if m.Epoch != last[s]+1 {
			t.Errorf("%v: message %d after %d", s, m.Epoch, last[s])
		}
		last[s] = m.Epoch
		if m.Session == 1 {
			in.post(&placementpb.FromSequencer{Epoch: m.Epoch, Session: 2}) // from within
		}
		delivering.Store(false)
	})
	var speaking sync.WaitGroup
	for from := range uint64(speakers) {
		speaking.Go(func() {
			for i := range uint64(many) {
				in.take(from, []*placementpb.FromSequencer{{Epoch: 2*i + 1}, {Epoch: 2*i + 2}})
			}
		})
	}
	for i := range uint64(many) {
		in.post(&placementpb.FromSequencer{Epoch: i + 1, Session: 1})
	}
	speaking.Wait()
	in.take(0, nil) // what was posted has been delivered
	for from := range uint64(speakers) {
		if s := (speaker{from, 0}); last[s] != 2*many {
			t.Errorf("%v: the last message is %d", s, last[s])
		}
	}
	for session := range uint64(2) {
		if s := (speaker{speakers, session + 1}); last[s] != many {
			t.Errorf("%v: the last message is %d", s, last[s])
		}
	}
}
