package raftgroup

import (
	"slices"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/hawser-kv/hawser/internal/invariants"
)

// maxJoinedBytes bounds the entries of a joined append, so that no small entry and no commit index
// waits for the transfer of a large one.
const maxJoinedBytes = 32 << 10

// coalesce joins, in place, successive messages to a replica that raft could have sent as one. raft
// sends an append for each proposal and each new commit index, and answers each append. Only messages
// that leave together are joined, so none is delayed.
func coalesce(msgs []*raftpb.Message) []*raftpb.Message {
	var separate []plainMessage
	if invariants.Enabled {
		separate = plainMessages(msgs)
	}
	kept, newest := msgs[:0], make([]joinable, 0, 8)
	for _, m := range msgs {
		next := joinable{m: m}
		for _, e := range m.GetEntries() {
			next.bytes += len(e.GetData())
		}
		switch i := slices.IndexFunc(newest, func(j joinable) bool { return j.m.GetTo() == m.GetTo() }); {
		case i < 0:
			newest = append(newest, next)
		case newest[i].absorb(next):
			continue
		default:
			newest[i] = next
		}
		m.Entries = slices.Clip(m.Entries) // the array may be that of raft's log
		kept = append(kept, m)
	}
	if invariants.Enabled {
		verifyJoined(kept, separate)
	}
	return kept
}

// joinable is a message and the size of its entries.
type joinable struct {
	m     *raftpb.Message
	bytes int
}

// absorb makes j say what the next message to its replica says, too, and reports whether it could.
func (j *joinable) absorb(next joinable) bool {
	m, n := j.m, next.m
	switch {
	case m.GetType() != n.GetType() || m.GetTerm() != n.GetTerm() || m.GetReject() || n.GetReject():
		return false
	case m.GetType() == raftpb.MsgAppResp && n.GetIndex() >= m.GetIndex():
		m.Index = n.Index
	case m.GetType() == raftpb.MsgApp && n.GetIndex() == m.GetIndex()+uint64(len(m.Entries)) && j.bytes+next.bytes <= maxJoinedBytes:
		// Within its term a leader only adds to its log, and its commit index only grows.
		m.Entries, m.Commit = append(m.Entries, n.Entries...), n.Commit
		j.bytes += next.bytes
	default:
		return false
	}
	return true
}
