package raftgroup

import (
	"bytes"
	"fmt"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/hawser-kv/hawser/range/raftlog"
)

// checkMessage says why a message of another replica is not for raft. raft trusts
// its peers: some of what it cannot make sense of ends the process.
func (g *Group) checkMessage(m *raftpb.Message) error {
	if g.failed != nil {
		return g.failed
	}
	bad := func(why string) error {
		return fmt.Errorf("group %d: %s from %d to %d at term %d: %s", g.id, m.GetType(), m.GetFrom(), m.GetTo(), m.GetTerm(), why)
	}
	switch {
	case m.GetTo() != g.replica:
		return bad("not for this replica")
	case m.GetFrom() == g.replica || m.GetFrom() == raft.None || raft.IsLocalMsgTarget(m.GetFrom()):
		return bad("not from another replica")
	case m.GetTerm() == 0:
		return bad("of no term")
	}
	last, _ := g.log.LastIndex()
	switch m.GetType() {
	case raftpb.MsgApp:
		if g.log.Blank() && m.GetIndex() == 0 {
			return bad("appends to a blank replica")
		}
		index, term := m.GetIndex(), m.GetLogTerm()
		for _, e := range m.GetEntries() {
			index++
			if e.GetIndex() != index || e.GetTerm() < term || e.GetTerm() > m.GetTerm() {
				return bad(fmt.Sprintf("entry (%d,%d) where %d is due", e.GetIndex(), e.GetTerm(), index))
			}
			term = e.GetTerm()
			if _, ok := raftpb.EntryType_name[int32(e.GetType())]; !ok {
				return bad(fmt.Sprintf("entry %d of type %d", index, e.GetType()))
			}
		}
	case raftpb.MsgHeartbeat:
		// A leader names only what this replica has acknowledged, and so has staged.
		if m.GetTerm() >= g.term && m.GetCommit() > last {
			return g.fail(fmt.Errorf("%w: %d is committed and was acknowledged, the log ends at %d", ErrLostEntries, m.GetCommit(), last))
		}
	case raftpb.MsgSnap:
		md := m.GetSnapshot().GetMetadata()
		if md.GetIndex() == 0 || md.GetTerm() == 0 || md.GetTerm() > m.GetTerm() || len(md.GetConfState().GetVoters()) == 0 {
			return bad(fmt.Sprintf("snapshot with %v", md))
		}
	case raftpb.MsgHeartbeatResp:
		if n := len(m.GetContext()); n != 0 && n != 8 {
			return bad(fmt.Sprintf("a context of %d bytes", n))
		}
	case raftpb.MsgAppResp, raftpb.MsgVote, raftpb.MsgVoteResp, raftpb.MsgPreVote, raftpb.MsgPreVoteResp, raftpb.MsgTimeoutNow:
	default:
		// Local messages, and those that a follower would forward: nobody here does.
		return bad("not a message between replicas")
	}
	return nil
}

// unanswered is the context of a heartbeat whose answer nobody waits for. It never leaves
// the group.
var unanswered = []byte{0}

// heartbeatType is shared by the messages of commitNews.
var heartbeatType = raftpb.MsgHeartbeat.Enum()

// commitNews returns a heartbeat in the place of an append that brings a follower nothing
// but a higher commit index, or nil if that is not what it is. A leader sends such an
// append to each follower for each entry, and raft would answer it with what the leader
// knows from the answer to the entry. Should that one be lost, or the leader wait for an
// answer for another reason, it asks again after its next heartbeat; then the commit index
// is not news, and it is answered.
func (s *raftState) commitNews(log *raftlog.Log, m *raftpb.Message) *raftpb.Message {
	if m.GetType() != raftpb.MsgApp || len(m.GetEntries()) > 0 || m.GetTerm() != s.term || m.GetFrom() != s.lead ||
		m.GetCommit() <= s.committed {
		return nil
	}
	if term, err := log.Term(m.GetIndex()); err != nil || term != m.GetLogTerm() {
		return nil // it is not known that the log is the leader's up to there
	}
	commit := m.Commit
	if m.GetIndex() < *commit {
		commit = m.Index
	}
	return &raftpb.Message{Type: heartbeatType, From: m.From, To: m.To, Term: m.Term, Commit: commit, Context: unanswered}
}

// isUnanswered says that a message of this replica is the answer to commitNews.
func isUnanswered(m *raftpb.Message) bool {
	return m.GetType() == raftpb.MsgHeartbeatResp && bytes.Equal(m.GetContext(), unanswered)
}
