package replica

import (
	"go.etcd.io/raft/v3/raftpb"

	"github.com/hawser-kv/hawser/internal/capacity/load"
)

const (
	// unpressedTickBytes is halved for each step of pressure to give what a range may write per
	// tick. So the rate settles where LSM compaction keeps up, whatever the number of ranges.
	unpressedTickBytes = 12 << 20
	// effectOverheadBytes is about what the rows of an effect take beside its key and value.
	effectOverheadBytes = 128
	// MaxFollowerPressure keeps a minority from stopping a range.
	MaxFollowerPressure = 8
	// reportTicks is how long a follower's report counts.
	reportTicks = 5
	// PatienceTicks is how long writers are slowed for a follower whose pressure does not change.
	PatienceTicks = 100
	// maxDebtTicks is how long one large write closes a range at most.
	maxDebtTicks = 10
)

// PressureFor returns the lowest pressure that lets a range write at most so much in a tick, up to MaxFollowerPressure.
func PressureFor(tickBytes int64) (level int) {
	for level < MaxFollowerPressure && unpressedTickBytes>>level > tickBytes {
		level++
	}
	return level
}

// throttle slows a range's writers while the engine or a feed of one of its replicas is behind. It acts
// before evaluation: a write that has its revision is never held back, since reads wait for it.
type throttle struct {
	// pressure is that of this node.
	pressure func() int
	// feeds is the pressure of the feeds that this replica serves, as of the last tick.
	feeds int
	// moving is set while a replica of the range moves. A follower may be waiting for that, so a pressure
	// that PressureFor can give does not expire.
	moving  bool
	reports map[uint64]pressureReport
	// followers is the highest pressure among the reports that count.
	followers int
	// balance is what may still be written. One write may overdraw it.
	balance int64
}

type pressureReport struct {
	pressure int
	// age is the number of ticks since the report, and stuck that since the pressure changed.
	age, stuck int
}

func (t *throttle) level() int { return max(t.pressure(), t.feeds, t.followers) }

// admits reports whether another write may be evaluated.
func (t *throttle) admits() bool {
	level := t.level()
	return level == 0 || level < load.MaxPressure && t.balance >= 0
}

// stuckAlone reports whether this node admits nothing, and another would.
func (t *throttle) stuckAlone() bool {
	return t.pressure() >= load.MaxPressure && len(t.reports) == 0
}

func (t *throttle) charge(bytes int64, effects int) {
	if t.level() > 0 {
		t.balance -= bytes + int64(effects)*effectOverheadBytes
	}
}

func (t *throttle) tick() {
	t.followers = 0
	// In any order: each report ages by itself, and only the maximum counts.
	for id, r := range t.reports {
		if r.age++; r.age > reportTicks {
			delete(t.reports, id)
			continue
		}
		r.stuck++
		if t.moving && r.pressure <= MaxFollowerPressure {
			r.stuck = 0
		}
		if t.reports[id] = r; r.stuck <= PatienceTicks {
			t.followers = max(t.followers, min(r.pressure, MaxFollowerPressure))
		}
	}
	level := t.level()
	if level == 0 {
		t.balance = 0
		return
	}
	allowance := int64(unpressedTickBytes >> level)
	t.balance = min(max(t.balance, -maxDebtTicks*allowance)+allowance, allowance)
}

// receive takes note of a peer's message, and reports whether Raft gets it. At the highest
// pressure a follower drops entries, which the leader sends again later.
func (t *throttle) receive(m *raftpb.Message) bool {
	switch {
	case m.GetType() == raftpb.MsgApp:
		return len(m.GetEntries()) == 0 || t.pressure() < load.MaxPressure
	case m.GetType() != raftpb.MsgHeartbeatResp:
	case m.GetVote() == 0:
		delete(t.reports, m.GetFrom())
	default:
		if t.reports == nil {
			t.reports = make(map[uint64]pressureReport)
		}
		report := pressureReport{pressure: int(min(m.GetVote(), load.MaxPressure))}
		if before := t.reports[m.GetFrom()]; before.pressure == report.pressure {
			report.stuck = before.stuck
		}
		t.reports[m.GetFrom()] = report
	}
	return true
}

// reporting returns a round that tells the leader of this replica's pressure.
func (t *throttle) reporting(round Round) Round {
	if pressure := max(t.pressure(), t.feeds); pressure > 0 {
		return reportingRound{round, uint64(pressure)}
	}
	return round
}

// reportingRound puts the pressure in the Vote field of heartbeat responses. Raft does not use the
// field there.
type reportingRound struct {
	Round
	pressure uint64
}

func (r reportingRound) Send(msgs []*raftpb.Message) {
	for _, m := range msgs {
		if m.GetType() == raftpb.MsgHeartbeatResp {
			m.Vote = new(r.pressure)
		}
	}
	r.Round.Send(msgs)
}
