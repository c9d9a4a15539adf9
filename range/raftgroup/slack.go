package raftgroup

import (
	"slices"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"
)

// slack is Config.SlackTicks. A large entry delays every fsync of a node, and can pause its whole
// process: Go cannot preempt the copies that raft and Pebble make of it, and a garbage collection
// stops all other goroutines while it waits for them. A leader change would fail the write and
// make its client send it again, so timeouts are longer for a while. A broken connection is still
// acted on at once.
type slack func() int

// excuses reports whether a delay of so many ticks, which may exceed the timeout, is tolerated now.
func (s slack) excuses(delay, timeout int) bool {
	extra := s()
	return extra > 0 && delay < timeout+extra
}

// waitsForLeader reports whether a follower's election timer stops for this tick, just before it
// would forget its leader.
func (g *Group) waitsForLeader() bool {
	t := &g.election
	if g.lead == raft.None || t.haste > 0 || t.elapsed != t.ticks-1 || !g.slack.excuses(t.silence+1, t.ticks) {
		return false
	}
	t.silence++
	return true
}

// lateTicks is the silence from which a follower counts as late.
const lateTicks = 3

// tickLeader passes a tick to raft. While a follower is late and excused it only sends heartbeats,
// so that raft does not step down for want of a quorum.
func (g *Group) tickLeader() {
	if !slices.ContainsFunc(g.Sleep.others, func(o sleeper) bool {
		return o.silent >= lateTicks && g.slack.excuses(o.silent, g.election.ticks) && !slices.Contains(g.gone, o.id)
	}) {
		g.rn.Tick()
		return
	}
	// raft takes a local message only from its storage threads.
	g.mustStep(&raftpb.Message{Type: raftpb.MsgBeat.Enum(), From: new(raft.LocalApplyThread)})
}
