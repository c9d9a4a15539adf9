package raftgroup

import "go.etcd.io/raft/v3/raftpb"

// CommittedAtSender returns an index that a message shows to be committed, or 0. A follower's own
// commit index stops at the end of its log, so only this tells how far behind it is. One that needs
// a snapshot gets only heartbeats, and they carry the first index of the leader's log.
func CommittedAtSender(m *raftpb.Message) uint64 {
	if !carriesFirstIndex(m) {
		return 0
	}
	return max(m.GetCommit(), max(m.GetVote(), 1)-1)
}
