package raftgroup

import (
	"slices"
	"testing"

	"go.etcd.io/raft/v3/raftpb"
)

// withUncommittedEntry returns replica 3, a learner, with one uncommitted entry at the end of its log.
func withUncommittedEntry(t *testing.T) (nd *node, index, term uint64) {
	n := newNetwork(t, 1, 2, 3)
	t.Cleanup(n.close)
	n.elect(1)
	n.stabilize()
	n.command(t, "change", []string{"1", "learn", "3"})
	n.stabilize()
	n.nodes[2].down = true
	must(t, n.nodes[1].g.Propose([]byte("a")))
	n.stabilize()
	status := n.nodes[3].g.Status()
	if status.LastIndex != status.Committed+1 {
		t.Fatalf("want one uncommitted entry: %s", n.nodes[3].status())
	}
	return n.nodes[3], status.LastIndex, status.Term
}

// receive steps messages from replica 2 without a Ready between them, and returns the answers.
func (nd *node) receive(msgs ...*raftpb.Message) []*raftpb.Message {
	nd.net.msgs = nil
	for _, m := range msgs {
		m.From, m.To = new(uint64(2)), &nd.id
		must(nd.net.t, nd.g.Step(m))
	}
	nd.ready()
	return nd.net.msgs
}

// Until a snapshot is installed, the commit index is the snapshot's but the log is the old one.
func TestNoCommitHintWhileASnapshotIsInstalled(t *testing.T) {
	nd, index, term := withUncommittedEntry(t)
	hints := func() bool {
		preVote := &raftpb.Message{Type: raftpb.MsgPreVote.Enum(), Term: new(term + 2), Index: &index, LogTerm: &term}
		// No Ready happens during an installation, so the hint would still be queued.
		return slices.ContainsFunc(append(nd.receive(preVote), nd.g.own...), isCommitHint)
	}
	if !hints() {
		t.Fatal("a learner must answer a pre-vote with a hint")
	}
	nd.receive(&raftpb.Message{Type: raftpb.MsgSnap.Enum(), Term: new(term + 1), Snapshot: &raftpb.Snapshot{
		Metadata: &raftpb.SnapshotMetadata{
			Index: &index, Term: new(term + 1), ConfState: &raftpb.ConfState{Voters: []uint64{1, 2}, Learners: []uint64{3}},
		},
	}})
	if nd.install == nil {
		t.Fatal("the snapshot was not accepted")
	}
	if hints() {
		t.Fatal("the hint names an entry that the snapshot replaces")
	}
}

// An append can replace the hinted entry in raft's memory before the replacement reaches the log.
func TestCommitHintDoesNotCommitAReplacedEntry(t *testing.T) {
	nd, index, term := withUncommittedEntry(t)
	nd.receive(
		&raftpb.Message{
			Type: raftpb.MsgApp.Enum(), Term: new(term + 1), Index: new(index - 1), LogTerm: &term,
			Entries: []*raftpb.Entry{{Index: &index, Term: new(term + 1)}},
		},
		&raftpb.Message{Type: raftpb.MsgPreVoteResp.Enum(), Term: new(term + 2), Reject: new(true)},
		&raftpb.Message{Type: raftpb.MsgHeartbeatResp.Enum(), Term: new(term + 2), Commit: &index, LogTerm: &term},
	)
	if status := nd.g.Status(); status.Committed >= index {
		t.Fatalf("entry %d of term %d was committed by a hint for term %d", index, term+1, term)
	}
}
