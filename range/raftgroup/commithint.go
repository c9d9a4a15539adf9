package raftgroup

import (
	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"
)

// A replica that has applied its own demotion cannot campaign. A voter that has the demotion in
// its log, but does not know that it is committed, may still need that replica's vote, and is
// refused if the replica's log is longer. Neither would ever lead.
//
// So a replica without a vote answers a pre-vote with a commit hint: the index and term of its
// last committed entry, in a MsgHeartbeatResp, whose Commit field raft does not use. A replica
// that has the same entry has the same log up to it, and may apply all of that.
//
// A promotion has the opposite problem. The new voter may have the longest log, and not know that
// the promotion is committed. So a candidate that has committed more answers with a hint of its own.

// hintCommit queues a hint for a candidate, if this replica has no vote.
func (g *Group) hintCommit(m *raftpb.Message) {
	if m.GetType() == raftpb.MsgPreVote && g.nonVoter {
		g.answerWithHint(m)
	}
}

// answerWithHint queues a hint for the sender of a message. While a snapshot is being installed,
// the commit index does not refer to the log.
func (g *Group) answerWithHint(m *raftpb.Message) {
	if g.committed == 0 || g.restoring != nil {
		return
	}
	if term, err := g.log.Term(g.committed); err == nil {
		g.post(&raftpb.Message{
			Type: raftpb.MsgHeartbeatResp.Enum(), From: m.To, To: m.From, Term: new(g.term), Commit: new(g.committed), LogTerm: &term,
		})
	}
}

func isCommitHint(m *raftpb.Message) bool {
	return m.GetType() == raftpb.MsgHeartbeatResp && m.GetCommit() != 0
}

// takeCommitHint advances the commit index of a replica without a leader. raft takes a commit
// index only from a leader, so the sender poses as one and is forgotten at once. The hint becomes
// an empty append, which raft matches against its own log, including entries not yet written.
// A sender that knows less gets a hint in return.
func (g *Group) takeCommitHint(m *raftpb.Message) error {
	if m.GetCommit() < g.committed {
		g.answerWithHint(m)
		return nil
	}
	status := g.rn.BasicStatus()
	if status.Lead != raft.None || g.restoring != nil || m.GetCommit() <= status.HardState.GetCommit() {
		return nil
	}
	if err := g.step(&raftpb.Message{
		Type: raftpb.MsgApp.Enum(), From: m.From, To: m.To, Term: new(status.HardState.GetTerm()),
		Index: m.Commit, LogTerm: m.LogTerm, Commit: m.Commit,
	}); err != nil {
		return err
	}
	return g.ForgetLeader()
}
