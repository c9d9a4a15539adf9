package replica

import (
	"testing"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/hawser-kv/hawser/internal/capacity/load"
)

// admitted returns the bytes that a writer who never pauses gets through in some ticks.
func admitted(t *throttle, ticks int, before func()) (bytes int64) {
	const write, limit = 1 << 10, 1 << 24
	for range ticks {
		before()
		t.tick()
		for n := 0; t.admits() && n < limit; n += write {
			t.charge(write, 0)
			bytes += write
		}
	}
	return bytes
}

func pressureFrom(replica, pressure uint64) *raftpb.Message {
	return &raftpb.Message{Type: raftpb.MsgHeartbeatResp.Enum(), From: &replica, Vote: &pressure}
}

func TestThrottleHalvesTheRateWithEachStep(t *testing.T) {
	for pressure := 1; pressure <= load.MaxPressure; pressure++ {
		got := admitted(&throttle{pressure: func() int { return pressure }}, 20, func() {})
		want := int64(20 * (unpressedTickBytes >> pressure))
		if pressure == load.MaxPressure {
			want = 0
		}
		if got < want || got > want+1<<10 {
			t.Errorf("pressure %d: %d bytes, want %d", pressure, got, want)
		}
	}
}

func TestThrottleForgetsItsDebtWithThePressure(t *testing.T) {
	pressure := 10
	th := &throttle{pressure: func() int { return pressure }}
	if th.charge(1<<30, 1); th.admits() {
		t.Error("admitted in debt")
	}
	pressure = 0
	th.tick()
	if pressure = 10; !th.admits() {
		t.Error("the debt has outlasted the pressure")
	}
}

func TestFollowerSlowsItsLeaderButCannotStopIt(t *testing.T) {
	const floor = unpressedTickBytes >> MaxFollowerPressure
	th := &throttle{pressure: func() int { return 0 }}
	report := func() { th.receive(pressureFrom(2, 1<<40)); th.receive(pressureFrom(3, 0)) }
	if got := admitted(th, PatienceTicks, report); got < PatienceTicks*floor || got > (PatienceTicks+1)*floor {
		t.Errorf("%d bytes, want %d", got, PatienceTicks*floor)
	}
	if admitted(th, 1, report); th.level() != 0 {
		t.Error("a follower that is stuck still slows the writers")
	}
	if admitted(th, 1, func() { th.receive(pressureFrom(2, 3)) }); th.level() != 3 {
		t.Errorf("level %d after a report of 3", th.level())
	}
	if admitted(th, reportTicks, func() {}); th.level() != 0 {
		t.Error("a silent follower still slows the writers")
	}
}

func TestFollowerSlowsItsLeaderForAsLongAsAMoveTakes(t *testing.T) {
	const ticks, tickBytes = 3 * PatienceTicks, 500 << 10
	th := &throttle{pressure: func() int { return 0 }, moving: true}
	got := admitted(th, ticks, func() { th.receive(pressureFrom(2, uint64(PressureFor(tickBytes)))) })
	if got > ticks*tickBytes || got < ticks*tickBytes/2 {
		t.Errorf("%d bytes a tick, want up to %d", got/ticks, tickBytes)
	}
	if ample, none := PressureFor(1<<40), PressureFor(0); ample != 0 || none != MaxFollowerPressure {
		t.Errorf("the pressures reach from %d to %d", ample, none)
	}
}

type sentRound struct {
	Round
	sent []*raftpb.Message
}

func (r *sentRound) Send(msgs []*raftpb.Message) { r.sent = append(r.sent, msgs...) }

func TestOverloadedFollowerReportsAndDropsOnlyEntries(t *testing.T) {
	follower, leader := &throttle{pressure: func() int { return load.MaxPressure }}, &throttle{pressure: func() int { return 0 }}
	for kind, want := range map[raftpb.MessageType]bool{raftpb.MsgApp: false, raftpb.MsgHeartbeat: true, raftpb.MsgVote: true} {
		if got := follower.receive(&raftpb.Message{Type: &kind, Entries: []*raftpb.Entry{{}}}); got != want {
			t.Errorf("%s is passed on: %t", kind, got)
		}
	}
	round := &sentRound{}
	follower.reporting(round).Send([]*raftpb.Message{pressureFrom(2, 0), {Type: raftpb.MsgVoteResp.Enum()}})
	leader.receive(round.sent[0])
	if leader.tick(); leader.level() != MaxFollowerPressure || round.sent[1].Vote != nil {
		t.Errorf("level %d after %v", leader.level(), round.sent)
	}
}

func TestLaggingFeedSlowsTheLeaderAndMovesNoLeadership(t *testing.T) {
	const floor = unpressedTickBytes >> MaxFollowerPressure
	none := func() int { return 0 }
	source, leader, round := &throttle{pressure: none, feeds: MaxFollowerPressure}, &throttle{pressure: none}, &sentRound{}
	source.reporting(round).Send([]*raftpb.Message{pressureFrom(2, 0)})
	for _, got := range []int64{admitted(source, 20, func() {}), admitted(leader, 20, func() { leader.receive(round.sent[0]) })} {
		if got < 20*floor || got > 21*floor || source.stuckAlone() || leader.stuckAlone() {
			t.Errorf("%d bytes, want %d, or the leader would hand over", got, 20*floor)
		}
	}
}

func TestFollowerWithAHungDiskIsNotWaitedFor(t *testing.T) {
	th := &throttle{pressure: func() int { return 0 }}
	if admitted(th, PatienceTicks+1, func() { th.receive(pressureFrom(2, 5)) }); th.level() != 0 {
		t.Errorf("level %d", th.level())
	}
}

func TestLargeWriteClosesARangeOnlyBriefly(t *testing.T) {
	th := &throttle{pressure: func() int { return 8 }}
	if th.charge(1<<30, 1); admitted(th, maxDebtTicks, func() {}) == 0 {
		t.Error("nothing was admitted")
	}
}
