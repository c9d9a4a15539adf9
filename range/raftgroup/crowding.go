package raftgroup

import "go.etcd.io/raft/v3"

// beatsInTimeout is how many heartbeats an idle leader on a crowded worker sends in an election timeout.
const beatsInTimeout = 3

// crowding thins out the heartbeats of an idle group whose worker has many others. Heartbeats in every tick would
// otherwise take all of the worker's time, and the elections for those that come late would keep it so.
type crowding struct {
	crowded bool
	// skipped counts the ticks since the leader last passed one to raft.
	skipped int
}

// SetCrowded says whether the group's worker has too many groups for a heartbeat of each in every tick.
func (g *Group) SetCrowded(crowded bool) { g.crowding.crowded = crowded }

// QuietTicks returns how many of the next ticks will have no effect, unless something else happens to the group first.
func (g *Group) QuietTicks() int {
	if !g.crowding.crowded || g.lead == raft.None || g.soleVoter {
		return 0
	}
	interval := g.election.ticks / beatsInTimeout
	if g.state != raft.StateLeader {
		untilForgotten := min(g.election.ticks, g.election.timeout) - g.election.elapsed - 1
		return max(min(interval, untilForgotten), 0)
	}
	last, _ := g.log.LastIndex()
	if g.committed < last || g.Sleep.begun || g.rn.BasicStatus().LeadTransferee != raft.None {
		return 0
	}
	return max(interval-g.crowding.skipped-1, 0)
}

// skipsBeat reports whether a leader keeps this tick from raft.
func (g *Group) skipsBeat() bool {
	if g.QuietTicks() == 0 {
		g.crowding.skipped = 0
		return false
	}
	g.crowding.skipped++
	return true
}
