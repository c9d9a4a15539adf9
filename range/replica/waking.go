package replica

import (
	"slices"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/hawser-kv/hawser/proto/rangepb"
)

// replaceStaleCandidate takes the message that has woken a quiesced replica. If it comes from a
// candidate that lacks committed entries, that one needs a leader and cannot win. The others then
// campaign in their turns, instead of waiting for an election timeout.
func (e *election) replaceStaleCandidate(m *raftpb.Message, tick uint64) {
	index, term := e.group.Applied()
	stale := m.GetLogTerm() < term || m.GetLogTerm() == term && m.GetIndex() < index
	if m.GetType() != raftpb.MsgPreVote || !stale || e.needed {
		return
	}
	desc, turn := e.state.visible.desc, e.turn()
	mine := slices.Index(desc.Replicas, desc.ReplicaOn(e.env.NodeID))
	theirs := slices.IndexFunc(desc.Replicas, func(r *rangepb.Replica) bool { return r.ReplicaId == m.GetFrom() })
	if mine < 0 || theirs < 0 {
		return
	}
	if e.before(desc, theirs, mine) && !slices.Contains(e.gone, desc.Replicas[theirs].NodeId) {
		turn--
	}
	e.needed, e.campaignAt = true, max(e.campaignAt, tick+uint64(turn*e.env.Limits.RetryTicks))
}

// needForWrite is need for a request that only this replica gets. If it was quiesced, no other is
// about to campaign, so it does not wait for its turn.
func (l *leader) needForWrite() {
	if l.sleep.asleep {
		l.election.needed = true
	}
	l.need()
}
