package replica

import (
	"go.etcd.io/raft/v3/raftpb"
)

// replaceStaleCandidate takes the message that has woken a quiesced replica. If it comes from a
// candidate that lacks committed entries, that one needs a leader and cannot win. The others then
// campaign in their turns, instead of waiting for an election timeout.
func (e *election) replaceStaleCandidate(m *raftpb.Message, tick uint64) {
	index, term := e.group.Applied()
	stale := m.GetLogTerm() < term || m.GetLogTerm() == term && m.GetIndex() < index
	members := e.state.visible.desc.Replica(m.GetFrom()) != nil && e.replicaOn(e.env.NodeID) != 0
	if m.GetType() == raftpb.MsgPreVote && stale && members && !e.needed {
		e.needed, e.campaignAt = true, max(e.campaignAt, tick+uint64(e.turn(m.GetFrom())*e.env.Limits.RetryTicks))
	}
}

// needForWrite is need for a request that only this replica gets. If it was quiesced, no other is
// about to campaign, so it does not wait for its turn.
func (l *leader) needForWrite() {
	if l.sleep.asleep {
		l.election.needed = true
	}
	l.need()
}
