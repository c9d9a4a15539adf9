package simulation

import (
	"encoding/binary"
	"fmt"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/hawser-kv/hawser/internal/durable"
	"github.com/hawser-kv/hawser/range/raftlog"
)

// durabilityAudit compares what replicas promise and apply with what their disks have synced. A missing
// sync would otherwise show only if the power failed within milliseconds.
type durabilityAudit struct {
	logs   map[logID]*writtenLog
	groups map[uint64]*groupProgress
}

type logID struct {
	disk  *disk
	group uint64
}

// writtenLog is what one disk has been given of one group.
type writtenLog struct {
	disk       *disk
	term, vote uint64
	// synced is the highest index that was ever durable.
	synced uint64
	// unsyncedFrom and unsyncedTo are the lowest and highest index written since the last sync, or 0.
	unsyncedFrom, unsyncedTo uint64
	// unsyncedVote: the term or the vote has changed since the last sync.
	unsyncedVote bool
	// syncs is the disk's count of syncs when these fields were last brought up to date.
	syncs int64
}

// groupProgress is the furthest that any replica of a group has come.
type groupProgress struct {
	logs              []*writtenLog
	appended, applied uint64
	// voters is 0 until it has been read, and after each change of the configuration.
	voters int
}

// groupKindAt is the offset of the kind in the key of a group's row.
const groupKindAt = 1 + 8

func splitGroupKey(key []byte) (group uint64, kind byte, ok bool) {
	if len(key) <= groupKindAt || key[0] != durable.GroupPrefix {
		return 0, 0, false
	}
	return binary.BigEndian.Uint64(key[1:]), key[groupKindAt], true
}

func newDurabilityAudit() durabilityAudit {
	return durabilityAudit{logs: map[logID]*writtenLog{}, groups: map[uint64]*groupProgress{}}
}

// log returns the current state of a node's log of a group.
func (a *durabilityAudit) log(n *simNode, group uint64) *writtenLog {
	id := logID{n.disk, group}
	l := a.logs[id]
	if l == nil {
		l = &writtenLog{disk: n.disk}
		a.logs[id] = l
		if a.groups[group] == nil {
			a.groups[group] = &groupProgress{}
		}
		a.groups[group].logs = append(a.groups[group].logs, l)
	}
	l.update()
	return l
}

// update takes note of a sync, which covers all that was written before it.
func (l *writtenLog) update() {
	if syncs := l.disk.syncs.Load(); syncs != l.syncs {
		*l = writtenLog{disk: l.disk, term: l.term, vote: l.vote, synced: max(l.synced, l.unsyncedTo), syncs: syncs}
	}
}

// writing takes a row that a node is about to commit.
func (a *durabilityAudit) writing(n *simNode, key, value []byte) error {
	group, kind, ok := splitGroupKey(key)
	if !ok {
		return nil
	}
	l := a.log(n, group)
	progress := a.groups[group]
	switch kind {
	case durable.KindLog:
		index := binary.BigEndian.Uint64(key[groupKindAt+1:])
		if l.unsyncedFrom == 0 || index < l.unsyncedFrom {
			l.unsyncedFrom = index
		}
		l.unsyncedTo = max(l.unsyncedTo, index)
		progress.appended = max(progress.appended, index)
	case durable.KindHardState:
		return l.takeHardState(key, value)
	case durable.KindConfState:
		progress.voters = 0
	case durable.KindApplied:
		applied, err := raftlog.DecodeApplied(key, value)
		if err != nil {
			return err
		}
		return progress.checkQuorum(n, group, applied.Index)
	}
	return nil
}

func (l *writtenLog) takeHardState(key, row []byte) error {
	payload, err := durable.Rows{Format: 1}.Open("hard state", key, row)
	if err != nil {
		return err
	}
	term, size := binary.Uvarint(payload)
	vote, _ := binary.Uvarint(payload[size:])
	l.unsyncedVote = l.unsyncedVote || l.term != 0 && (term != l.term || vote != l.vote)
	l.term = term
	l.vote = vote
	return nil
}

// checkQuorum fails if the first replica that applies an entry does so before a quorum has synced it.
// A group begins at an index that is in no log. The entry may have been committed with one voter less.
func (p *groupProgress) checkQuorum(n *simNode, group, index uint64) error {
	if index <= p.applied {
		return nil
	}
	p.applied = index
	if index > p.appended {
		return nil
	}
	holders := 0
	for _, l := range p.logs {
		l.update()
		if l.synced >= index {
			holders++
		}
	}
	enough := func() bool { return p.voters > 0 && holders > (p.voters-1)/2 }
	if enough() {
		return nil
	}
	stored, err := raftlog.ReadMetadata(n.core.DB, group)
	if err != nil {
		return err
	}
	p.voters = len(stored.GetConfState().GetVoters())
	if enough() {
		return nil
	}
	return fmt.Errorf("node %d applies entry %d of group %d, which is synced on %d disks for %d voters", n.index, index, group, holders, p.voters)
}

// raftSent fails if a vote or an acknowledgement leaves a node before its sync. One of an earlier term is
// not checked, because the entries that it names may have been replaced since.
func (a *durabilityAudit) raftSent(n *simNode, m groupMessage) error {
	isVote := m.GetType() == raftpb.MsgVoteResp
	if m.GetReject() || !isVote && m.GetType() != raftpb.MsgAppResp {
		return nil
	}
	switch l := a.log(n, m.group); {
	case m.GetTerm() != l.term:
	case isVote && l.unsyncedVote:
		return fmt.Errorf("node %d sends its vote in term %d of group %d before it is synced", n.index, l.term, m.group)
	case !isVote && l.unsyncedFrom != 0 && l.unsyncedFrom <= m.GetIndex():
		return fmt.Errorf("node %d acknowledges entry %d of group %d, but has not synced entry %d", n.index, m.GetIndex(), m.group, l.unsyncedFrom)
	}
	return nil
}
