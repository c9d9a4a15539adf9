package remote

import (
	"maps"
	"testing"
	"time"

	"github.com/hawser-kv/hawser/internal/capacity/batching"
	"github.com/hawser-kv/hawser/internal/capacity/monitor"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

func TestGetsSpreadOverTheVotersThatAnswer(t *testing.T) {
	l := newLayout([]string{""}, []uint64{2})
	d := l.ranges[0]
	d.Replicas = append(d.Replicas,
		&rangepb.Replica{NodeId: 3, ReplicaId: 3}, &rangepb.Replica{NodeId: 4, ReplicaId: 4},
		&rangepb.Replica{NodeId: 5, ReplicaId: 5}, &rangepb.Replica{NodeId: 6, ReplicaId: 6, Learner: true})
	r := newWithDefaults(l.config(nil))
	defer r.Close()
	r.learnLeader(d.RangeId, 3)
	r.contacts.get(5).end(errRemoved)
	if node := r.Reader(d.RangeId); node != 3 {
		t.Errorf("a lone get went to node %d, not to the leader", node)
	}
	inFlight := map[uint64]int{}
	for range 13 {
		node := r.Reader(d.RangeId)
		r.contacts.get(node).calls.Add(1)
		inFlight[node]++
	}
	if want := map[uint64]int{2: 4, 3: 5, 4: 4}; !maps.Equal(inFlight, want) {
		t.Errorf("gets in flight by node: %v, want %v", inFlight, want)
	}
}

func TestAMemberThatIsShortOfCPUSparesTheSequencersNode(t *testing.T) {
	const home = 3
	for name, c := range map[string]struct {
		member, short, othersDown bool
		toHome                    bool
	}{
		"spare CPU":         {member: true, toHome: true},
		"short of CPU":      {member: true, short: true},
		"a proxy":           {short: true, toHome: true},
		"the others failed": {member: true, short: true, othersDown: true, toHome: true},
	} {
		var load monitor.Monitor
		cfg := newLayout([]string{""}, []uint64{2, home, 4}).config(nil)
		cfg.Pacer = batching.NewPacer(&load, time.Second, 1)
		cfg.Pacer.Count(func() int64 { return 1000 })
		for i := 0; c.short && i < 100; i++ {
			load.WaitedForCPU(time.Second)
		}
		if c.member {
			cfg.Local = &node{t: t}
		}
		r := newRanges(t, cfg)
		r.cfg.Home = func() uint64 { return home }
		r.learnLeader(1, home)
		if c.othersDown {
			r.contacts.get(2).end(errRemoved)
			r.contacts.get(4).end(errRemoved)
		}
		for range 9 {
			r.contacts.get(r.Reader(1)).calls.Add(1)
		}
		if gets := r.contacts.get(home).calls.Load(); (gets > 0) != c.toHome {
			t.Errorf("%s: the sequencer's node has %d of the gets", name, gets)
		}
	}
}

func TestANodesLastAnswerTellsItsWindow(t *testing.T) {
	peer := &answeringPeer{}
	cfg := newLayout([]string{""}, []uint64{2}).config(nil)
	cfg.Dial = func(uint64) Peer { return peer }
	r := newRanges(t, cfg)
	for _, window := range []time.Duration{5 * time.Millisecond, 0} {
		peer.answer.WindowMicros = uint32(window.Microseconds())
		r.contacts.get(2).send(&rangepb.WriteRequest{RangeId: 1}, nil, func(*rangepb.WriteResponse, error) {})
		if got := r.WindowOf(2); got != window {
			t.Errorf("the window is %v, want %v", got, window)
		}
	}
	r.cfg.Home = func() uint64 { return 2 }
	peer.answer.WindowMicros = 1
	home := r.contacts.get(2)
	home.send(&rangepb.WriteRequest{RangeId: 1}, nil, func(*rangepb.WriteResponse, error) {})
	home.tick(true)
	fresh := r.WindowOf(3)
	home.tick(true)
	if later := r.WindowOf(3); fresh != time.Microsecond || later != 0 {
		t.Errorf("beside a busy sequencer another node's window is %v, and %v without news of it", fresh, later)
	}
}
