package raftgroup

import (
	"slices"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/hawser-kv/hawser/internal/invariants"
)

// plainMessage is what a message said before any was joined.
type plainMessage struct {
	of                     *raftpb.Message
	index, logTerm, commit uint64
	entries                []*raftpb.Entry
}

func plainMessages(msgs []*raftpb.Message) []plainMessage {
	plain := make([]plainMessage, len(msgs))
	for i, m := range msgs {
		plain[i] = plainMessage{m, m.GetIndex(), m.GetLogTerm(), m.GetCommit(), slices.Clone(m.GetEntries())}
	}
	return plain
}

// verifyJoined checks that each replica learns from the joined messages what the separate ones would
// have told it, in the same order.
func verifyJoined(joined []*raftpb.Message, separate []plainMessage) {
	var told []plainMessage
	newest := map[uint64]int{}
	for _, next := range separate {
		to := next.of.GetTo()
		if len(told) < len(joined) && joined[len(told)] == next.of {
			newest[to] = len(told)
			told = append(told, next)
		} else if i, ok := newest[to]; !ok || !told[i].continueWith(next) {
			invariants.Failf("joined: %.500v is dropped, and does not continue the message before it", next.of)
		}
	}
	if len(told) != len(joined) {
		invariants.Failf("joined: %d of %d messages are out of order", len(joined)-len(told), len(joined))
	}
	for i, m := range joined {
		want := &told[i]
		if m.GetIndex() != want.index || m.GetLogTerm() != want.logTerm || m.GetCommit() != want.commit || !slices.Equal(m.GetEntries(), want.entries) {
			invariants.Failf("joined: %.500v stands for index %d, commit %d and %d entries", m, want.index, want.commit, len(want.entries))
		}
	}
}

// continueWith adds what a receiver would learn from the next message. It reports false if the
// receiver could treat that one differently from p.
func (p *plainMessage) continueWith(next plainMessage) bool {
	m, n := p.of, next.of
	if m.GetType() != n.GetType() || m.GetTerm() != n.GetTerm() || m.GetFrom() != n.GetFrom() || m.GetReject() || n.GetReject() {
		return false
	}
	if m.GetType() == raftpb.MsgAppResp {
		p.index = max(p.index, next.index)
		return true
	}
	lastTerm := p.logTerm
	if len(p.entries) > 0 {
		lastTerm = p.entries[len(p.entries)-1].GetTerm()
	}
	follows := next.index == p.index+uint64(len(p.entries)) && next.logTerm == lastTerm
	p.entries = append(p.entries, next.entries...)
	p.commit = max(p.commit, next.commit)
	return m.GetType() == raftpb.MsgApp && follows
}
