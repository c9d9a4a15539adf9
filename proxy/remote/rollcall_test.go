package remote

import (
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// pingCounter answers pings and nothing else.
type pingCounter struct {
	Peer
	pings int
}

func (p *pingCounter) Call(method string, _, _ proto.Message, done func(error)) func() {
	if method != rangepb.Ranges_Ping_FullMethodName {
		return func() { done(ErrNotSent) }
	}
	p.pings++
	done(nil)
	return nothing
}

func TestOnlyNodesInDoubtArePinged(t *testing.T) {
	const sequencer, other = 2, 3
	peers := map[uint64]*pingCounter{sequencer: {}, other: {}}
	received := map[uint64]uint64{}
	r := newWithDefaults(Config{
		Received: func(node uint64) uint64 { return received[node] },
		NodeID:   1, SilentAfter: time.Second, Dial: func(node uint64) Peer { return peers[node] },
		After: func(time.Duration, func()) func() { return nothing },
	})
	r.Silent(sequencer)
	r.Silent(other)
	expect := func(when string, ticks, toSequencer, toOther int) {
		t.Helper()
		peers[sequencer].pings, peers[other].pings = 0, 0
		for range ticks {
			r.contacts.tick()
		}
		if a, b := peers[sequencer].pings, peers[other].pings; a != toSequencer || b != toOther {
			t.Errorf("%s: %d and %d pings, want %d and %d", when, a, b, toSequencer, toOther)
		}
	}
	expect("without a roll call", 2, 2, 2)
	r.RollCall(sequencer, []uint64{other})
	expect("one is absent", 2, 0, 2)
	r.RollCall(sequencer, nil)
	cancel := r.Call(other, "slow", nil, nil, time.Hour, func(error) {})
	expect("a call waits", 1, 0, 1)
	cancel()
	expect("all is well", 1, 0, 0)
	expect("heartbeats are overdue", 100, 100, 0)
	received[sequencer]++
	expect("a Raft message has arrived", 1, 0, 0)
	received[other]++
	expect("the Raft messages have ended", 3, 3, 1)
}

// silentPeer answers nothing.
type silentPeer struct{ Peer }

func (silentPeer) Call(string, proto.Message, proto.Message, func(error)) func() { return nothing }
func (silentPeer) Close()                                                        {}

// A node is silent a timeout after its last sign, although the first ping leaves a tick later. One that
// goes on sending but answers nothing has the whole timeout for the ping.
func TestSilenceCountsFromTheLastRaftMessage(t *testing.T) {
	const node = 2
	for _, keepsSending := range []bool{false, true} {
		var received uint64
		r := newWithDefaults(Config{
			NodeID: 1, SilentAfter: time.Second, Dial: func(uint64) Peer { return silentPeer{} },
			After: func(time.Duration, func()) func() { return nothing }, Received: func(uint64) uint64 { return received },
		})
		waiting := &r.contacts.get(node).calls
		waiting.Store(0)
		received++
		r.contacts.tick()
		ticks, want := 0, silentTicks
		if keepsSending {
			waiting.Store(1)
			want++
		}
		for ; !r.Silent(node) && ticks < 100; ticks++ {
			if keepsSending {
				received++
			}
			r.contacts.tick()
		}
		if ticks != want {
			t.Errorf("keeps sending: %v: silent after %d ticks, want %d", keepsSending, ticks, want)
		}
	}
}

func TestOnlyCalledNodesAreTrackedWithoutHeartbeats(t *testing.T) {
	const called, idle = 2, 3
	r := newWithDefaults(Config{
		NodeID: 1, SilentAfter: time.Second, Dial: func(uint64) Peer { return &pingCounter{} },
		After: func(time.Duration, func()) func() { return nothing },
	})
	r.Call(called, "slow", nil, nil, time.Hour, func(error) {})()
	for range 2 { // The question itself begins no contact.
		if !r.Tracks(called) || r.Tracks(idle) {
			t.Errorf("the called node is tracked: %v, the idle one: %v", r.Tracks(called), r.Tracks(idle))
		}
	}
	r.RollCall(called, nil)
	if !r.Tracks(idle) {
		t.Error("a heartbeat does not speak for an idle node")
	}
}

// A small cluster's heartbeats bring only news. None comes from a sequencer that has failed or is of
// release 0.8, and a node misses what is said between its sessions.
func TestASmallClusterPingsWhileItCanMissNews(t *testing.T) {
	const sequencer, other = 2, 3
	for name, tt := range map[string]struct {
		members          uint64
		lost, newSession bool
		pinged           bool
	}{
		"all is well":                         {members: 3},
		"the sequencer is lost":               {members: 3, lost: true, pinged: true},
		"a session begins":                    {members: 3, newSession: true, pinged: true},
		"a large cluster loses its sequencer": {members: 9, lost: true, newSession: true},
	} {
		peers := map[uint64]*pingCounter{sequencer: {}, other: {}}
		received := map[uint64]uint64{}
		r := newWithDefaults(Config{
			NodeID: 1, SilentAfter: time.Second, Dial: func(node uint64) Peer { return peers[node] },
			After: func(time.Duration, func()) func() { return nothing }, Received: func(node uint64) uint64 { return received[node] },
		})
		var members []*placementpb.Node
		for i := range tt.members {
			members = append(members, &placementpb.Node{NodeId: i + 1})
		}
		r.contacts.setMembers(members, true)
		r.Silent(other)
		r.RollCall(sequencer, nil)
		received[sequencer]++
		r.contacts.tick()
		r.contacts.setMembers(members, tt.newSession)
		if !tt.lost {
			received[sequencer]++
		}
		r.contacts.tick()
		if pinged := peers[other].pings > 0; pinged != tt.pinged {
			t.Errorf("%s: the other member is pinged: %v", name, pinged)
		}
	}
}

// answeringPeer answers writes at once, and counts the pings, which it leaves unanswered.
type answeringPeer struct {
	Peer
	pings  int
	answer rangepb.WriteResponse
}

func (p *answeringPeer) Write(_ *rangepb.WriteRequest, done func(*rangepb.WriteResponse, error)) PendingWrite {
	done(&p.answer, nil)
	return answeredWrite{}
}

func (p *answeringPeer) Call(string, proto.Message, proto.Message, func(error)) func() {
	p.pings++
	return nothing
}

func (*answeringPeer) Close() {}

type answeredWrite struct{}

func (answeredWrite) Withdraw() {}
func (answeredWrite) Cancel()   {}

// Answers replace pings, and a node is silent a timeout after the last one, even if a roll call vouches for it.
func TestANodeThatAnswersIsNotPinged(t *testing.T) {
	const node = 2
	for _, vouchedFor := range []bool{false, true} {
		peer := &answeringPeer{}
		cfg := newLayout([]string{""}, []uint64{node}).config(nil)
		cfg.SilentAfter, cfg.Dial = time.Second, func(uint64) Peer { return peer }
		cfg.After = func(time.Duration, func()) func() { return nothing }
		r := newWithDefaults(cfg)
		c := r.contacts.get(node)
		c.calls.Store(1)
		for range 2 * silentTicks {
			c.send(&rangepb.WriteRequest{RangeId: 1}, nil, func(*rangepb.WriteResponse, error) {})
			c.tick(vouchedFor)
		}
		pings, ticks := peer.pings, 0
		for ; !r.Silent(node) && ticks < 100; ticks++ {
			c.tick(vouchedFor)
		}
		if pings != 0 || ticks != silentTicks {
			t.Errorf("vouched for: %v: %d pings among the answers, and silent %d ticks after them", vouchedFor, pings, ticks)
		}
	}
}
