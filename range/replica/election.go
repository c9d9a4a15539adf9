package replica

import (
	"slices"

	"go.uber.org/zap"
	"go.uber.org/zap/zapcore"

	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/range/raftgroup"
)

// election is what a replica does for its group to have a leader: it campaigns when one
// is needed, and as leader hands over to another when it cannot reach the sequencer (S).
type election struct {
	env   *Env
	log   *zap.Logger
	group *raftgroup.Group
	state *applier

	// needed: something waits for the range to have a leader that is registered.
	needed     bool
	gone       []uint64 // nodes
	campaignAt uint64   // tick before which no new election is started
	term       uint64   // of the group, when it was looked at last
	// reachedAt is the tick at which this leader had a session with S last, or offered
	// leadership for want of one to the heirs-th voter after this.
	reachedAt uint64
	heirs     int
	// pollsSeen is the last result of Env.FencePolls.
	pollsSeen uint64
}

// need notes that the range must have a registered leader. S wakes all replicas
// of a range at once, and if all of them campaigned at once none would win, now and at
// every repetition: they take turns (rangepb.RangeDescriptor.Turn).
func (e *election) need(tick uint64) {
	if e.needed {
		return
	}
	e.needed = true
	e.campaignAt = max(e.campaignAt, tick+uint64(e.turn(0)*e.env.Limits.RetryTicks))
}

// maybeCampaign starts an election, if a leader is needed and it is time.
func (e *election) maybeCampaign(tick uint64) {
	if term := e.group.Term(); term != e.term {
		// Another replica was voted for a moment ago, and has probably won.
		e.term = term
		e.campaignAt = max(e.campaignAt, tick+2)
	}
	if !e.needed || e.group.SoleVoter() || tick < e.campaignAt {
		return
	}
	// Each replica has another period, so that two which collide part again.
	e.campaignAt = tick + uint64(e.env.Limits.RetryTicks*(len(e.replicas())+e.turn(0)))
	if err := e.group.Campaign(); err != nil {
		e.log.Warn("cannot campaign", zap.Error(err))
	}
}

// won says that this replica leads.
func (e *election) won(tick uint64) { e.reachedAt, e.heirs = tick, 0 }

// maybeAbdicate gives leadership to the next voter when the sequencer cannot be reached for an
// election timeout: another node may reach it (R3). A leader stays if no other could do better,
// because a new one would begin its snapshots again. That holds for a sole voter, while the
// sequencer is behind its fence, and while the range's quorum waits for a snapshot.
func (e *election) maybeAbdicate(tick uint64) {
	if polls := e.env.FencePolls(); polls != e.pollsSeen {
		e.pollsSeen, e.reachedAt = polls, tick
	}
	if e.group.SoleVoter() || tick < e.reachedAt+uint64(e.env.Limits.AbdicateTicks) {
		return
	}
	if e.group.AwaitsSnapshot() {
		e.reachedAt = tick
		return
	}
	heir := e.nextHeir()
	if heir == 0 {
		return
	}
	e.reachedAt = tick // if this transfer fails, the voter after it is next
	e.log.Warn("cannot reach the sequencer; transferring range leadership", zap.Uint64("to", heir))
	if err := e.group.TransferLeader(heir); err != nil {
		e.log.Warn("failed to transfer range leadership", zap.Error(err))
	}
}

// nextHeir returns the next voter in turn that answers and keeps up with the log, or 0. A transfer
// to any other would only make the range reject proposals for an election timeout.
func (e *election) nextHeir() (replicaID uint64) {
	voters := e.replicas()
	for range voters {
		e.heirs++
		if heir, near, _ := e.group.Heir(voters[(e.position()+e.heirs)%len(voters)].ReplicaId); near {
			return heir
		}
	}
	return 0
}

// level is the log level of what elections decide. A sole voter leads
// whenever it is awake: thousands of them do when a node starts, and it says
// nothing.
func (e *election) level() zapcore.Level {
	if e.group.SoleVoter() {
		return zap.DebugLevel
	}
	return zap.InfoLevel
}

// replicas are those that can lead.
func (e *election) replicas() []*rangepb.Replica { return e.state.visible.desc.Voters() }

// position is the place of this replica among the voters, -1 if it has none.
func (e *election) position() int {
	return slices.IndexFunc(e.replicas(), func(rep *rangepb.Replica) bool { return rep.NodeId == e.env.NodeID })
}

// turn is the place of this replica when all campaign whose nodes are not gone, except the replica absent, which may be 0.
// Preferred voters come first.
func (e *election) turn(absent uint64) (turn int) {
	desc, home := e.state.visible.desc, e.env.Home()
	at := slices.Index(desc.Replicas, desc.ReplicaOn(e.env.NodeID))
	if at < 0 {
		return 0
	}
	rank := func(i int) int {
		if rep := desc.Replicas[i]; desc.HasVoterOn(rep.NodeId) && e.env.Prefers(desc.Start, rep.NodeId) {
			return desc.TurnAfter(home, i)
		}
		return len(desc.Replicas) + desc.TurnAfter(home, i)
	}
	for i, rep := range desc.Replicas {
		if rank(i) < rank(at) && rep.ReplicaId != absent && !slices.Contains(e.gone, rep.NodeId) {
			turn++
		}
	}
	return turn
}

// prefers reports whether the range's rule wants one of its replicas to lead.
func (r *Replica) prefers(replicaID uint64) bool {
	desc := r.applier.visible.desc
	return r.cfg.Prefers(desc.Start, desc.Replica(replicaID).GetNodeId())
}

// hears says whether this leader has reason to believe that a node is there. Raft tells
// that only of those with a replica.
func (e *election) hears(node uint64) bool {
	switch id := e.replicaOn(node); {
	case slices.Contains(e.gone, node):
		return false
	case node == e.env.NodeID:
		return true
	case id != 0:
		return e.group.Sleep.Hears(id)
	}
	return !e.env.Silent(node)
}

// nodeGone notes that a node is gone, or is there again.
func (e *election) nodeGone(ev NodeGone) {
	e.gone = slices.DeleteFunc(e.gone, func(id uint64) bool { return id == ev.NodeID })
	if !ev.Back {
		e.gone = append(e.gone, ev.NodeID)
	}
}
