package remote

import (
	"math/rand/v2"
	"runtime"
	"slices"
	"testing"
	"time"

	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/proto/placementpb"
)

func cutWithAppend(revision int64) *placementpb.FromSequencer {
	m := hello(5)
	m.Body = &placementpb.FromSequencer_Cut{Cut: &placementpb.Cut{Revision: revision, WithAppend: true}}
	return m
}

func TestACutRidesOnAFrameAndTheStreamRepeatsIt(t *testing.T) {
	there := startMetaNode(t, 2)
	conn := there.dial(t)
	l := NewLink(LinkConfig{Logger: zap.NewNop(), ClusterID: testCluster, NodeID: 1, Others: []uint64{2},
		Conn: func(uint64) (grpc.ClientConnInterface, error) { return conn, nil }})
	c := newFakeClient()
	l.Begin(c)
	defer l.Stop()
	there.wait(t, "the node's stream", func() bool { return there.deliver[1] != nil })
	there.say(1, hello(5))
	<-c.heard
	frame := func(take func(conversation, position uint64, data []byte)) (riders int) {
		there.server.TakeRiders(1, func(conversation, position uint64, data []byte) {
			riders++
			take(conversation, position, data)
		})
		return riders
	}
	arrives := func(conversation, position uint64, data []byte) { l.Rider(2, conversation, position, data) }
	ofAnother := func(conversation, position uint64, data []byte) { l.Rider(2, conversation+1, position, data) }

	there.say(1, cutWithAppend(1))
	if n := frame(arrives); n != 1 || len(c.heard) != 1 {
		t.Fatalf("%d riders have brought %d messages", n, len(c.heard))
	}
	there.say(1, cutWithAppend(2))
	frame(ofAnother)
	there.say(1, cutWithAppend(3))
	if n := frame(arrives); n != 1 || len(c.heard) != 1 {
		t.Fatalf("behind a lost rider, %d riders have made it %d messages", n, len(c.heard))
	}
	there.say(1, hello(5))
	for _, want := range []int64{1, 2, 3, 0} {
		if got := (<-c.heard).GetCut().GetRevision(); got != want {
			t.Fatalf("the cut at %d has come in the place of that at %d", got, want)
		}
	}
}

// Riders are lost, repeated and reordered at will. The result is that of the stream alone.
func TestArrivalsEqualTheStream(t *testing.T) {
	const count = 60
	var encoded [][]byte
	var want []int64
	for i := range int64(count) {
		data, err := proto.Marshal(cutWithAppend(i))
		if err != nil {
			t.Fatal(err)
		}
		encoded, want = append(encoded, data), append(want, i)
	}
	for seed := range uint64(200) {
		rng := rand.New(rand.NewPCG(seed, 0))
		var got []int64
		a := arrivals{deliver: func(messages []*placementpb.FromSequencer) {
			for _, m := range messages {
				got = append(got, m.GetCut().Revision)
			}
		}}
		for streamed := 0; streamed < count; {
			var err error
			if from := streamed; rng.IntN(4) == 0 {
				streamed = min(streamed+rng.IntN(6), count)
				err = a.take(uint64(from), encoded[from:streamed]...)
			} else {
				at := min(max(streamed-3+rng.IntN(10), 0), count-1)
				err = a.ride(uint64(at), encoded[at])
			}
			if err != nil || len(got) < streamed {
				t.Fatalf("seed %d: %d of the stream's %d messages were delivered: %v", seed, len(got), streamed, err)
			}
		}
		if !slices.Equal(got, want) || len(a.mu.early) > 0 {
			t.Fatalf("seed %d: delivered %v, and kept %d", seed, got, len(a.mu.early))
		}
	}
}

// promptly fails the test if f waits for something that the test holds.
func promptly(t *testing.T, what string, f func()) {
	t.Helper()
	done := make(chan struct{})
	go func() { f(); close(done) }()
	select {
	case <-done:
	case <-time.After(10 * time.Second):
		t.Fatalf("%s waits, and so do the Raft messages behind it", what)
	}
}

func TestARiderDoesNotWaitForTheStream(t *testing.T) {
	delivering, resume := make(chan *placementpb.FromSequencer, 2), make(chan struct{})
	l := NewLink(LinkConfig{})
	s := &outgoing{id: 7, arrivals: arrivals{deliver: func(messages []*placementpb.FromSequencer) {
		delivering <- messages[0]
		<-resume
	}}}
	l.mu.streams[2] = s
	cut := func(revision int64) []byte {
		data, _ := proto.Marshal(cutWithAppend(revision))
		return data
	}
	go func() { _ = s.arrivals.take(0, cut(1)) }()
	<-delivering
	promptly(t, "a rider", func() { l.Rider(2, 7, 1, cut(2)) })
	close(resume)
	if got := (<-delivering).GetCut().GetRevision(); got != 2 {
		t.Errorf("the cut at %d follows that at 1", got)
	}
}

func TestAFrameDoesNotWaitForAConversationToEnd(t *testing.T) {
	s := NewServer(ServerConfig{Service: newFakeService()})
	old := &conversation{node: 1, queue: newQueue(defaultMaxQueued), end: func(error) {}}
	next := &conversation{node: 1, queue: newQueue(defaultMaxQueued)}
	next.add(cutWithAppend(1), false)
	s.begin(old)
	old.mu.Lock() // The service is busy with its message.
	defer old.mu.Unlock()
	go s.begin(next)
	promptly(t, "a frame", func() {
		for taken := false; !taken; runtime.Gosched() {
			s.TakeRiders(1, func(uint64, uint64, []byte) { taken = true })
		}
	})
}
