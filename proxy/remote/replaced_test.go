package remote

import (
	"errors"
	"testing"
	"time"

	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/tests/support/bubble"
)

// A write waits at node 2, and the replica here hears that node 3 leads. However long the write
// has waited by then, node 2 has ReplacedAfter to say what became of it.
func TestReplacedLeaderHasTimeToAnswer(t *testing.T) {
	const ms = time.Millisecond
	for _, tt := range []struct {
		name string
		// follows is the leader that the replica here knows of, from a time on.
		follows  map[time.Duration]uint64
		answerAt time.Duration
		givenUp  bool
		// congested is for how long the link of this node is.
		congested time.Duration
	}{
		{"in time", map[time.Duration]uint64{2990 * ms: 30}, 3980 * ms, false, 0},
		{"too late", map[time.Duration]uint64{2990 * ms: 30}, 4300 * ms, true, 0},
		{"behind a full link", map[time.Duration]uint64{10 * ms: 30}, 3000 * ms, false, time.Hour},
		{"too late even for a full link", map[time.Duration]uint64{10 * ms: 30}, 4300 * ms, true, time.Hour},
		{"nobody leads", map[time.Duration]uint64{10 * ms: 0}, time.Minute, false, 0},
		{"longer than CallTimeout", nil, 3 * time.Minute, true, 0},
		{"it led again between", map[time.Duration]uint64{10 * ms: 30, 900 * ms: 20, 1900 * ms: 30}, 2800 * ms, false, 0},
	} {
		t.Run(tt.name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				here := &node{t: t}
				here.leader.Store(20)
				for at, leader := range tt.follows {
					time.AfterFunc(at, func() { here.leader.Store(leader) })
				}
				cfg := newLayout([]string{""}, []uint64{1, 2, 3}).config(fakeWire{2: {t: t, write: appliedAfter(tt.answerAt, 9)}})
				cfg.Local = here
				began := time.Now()
				cfg.Congested = func() bool { return time.Since(began) < tt.congested }
				answered := make(chan rangepb.WriteAnswer, 1)
				newRanges(t, cfg).Write(1, 1, onePut, func(_ *mvcc.Result, a rangepb.WriteAnswer) { answered <- a })
				a := <-answered
				var re *rangepb.Error
				if unknown := errors.As(a.Err, &re) && re.Kind == rangepb.Unknown; unknown != tt.givenUp || !unknown && a.Revision != 9 {
					t.Errorf("%+v; want it given up: %v", a, tt.givenUp)
				}
			})
		})
	}
}

// A latch is given up like a write, and its transaction may begin again. A full link gives it
// no more time, because it does not wait behind values.
func TestLatchAtAReplacedLeaderIsDropped(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		here := &node{t: t}
		here.leader.Store(20)
		old := &node{t: t, unlatched: make(chan uint64, 4), latch: func(func(rangepb.LatchAnswer)) { here.leader.Store(30) }}
		cfg := newLayout([]string{""}, []uint64{1, 2, 3}).config(fakeWire{2: old})
		cfg.Local = here
		cfg.Congested = func() bool { return true }
		owner, spans := &placementpb.TxnID{NodeId: 1, Session: 2, Number: 3}, []mvcc.Access{{Start: []byte("a"), End: []byte("b")}}
		began, answered := time.Now(), make(chan rangepb.LatchAnswer, 1)
		newRanges(t, cfg).Latch(1, 1, owner, spans, func(a rangepb.LatchAnswer) { answered <- a })
		var re *rangepb.Error
		if a := <-answered; !errors.As(a.Err, &re) || re.Kind != rangepb.Dropped || time.Since(began) > 2*time.Second {
			t.Errorf("after %v: %+v", time.Since(began), a)
		}
	})
}
