package raftlog

import (
	"encoding/binary"
	"fmt"
	"slices"

	"github.com/cockroachdb/pebble/v2"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/hawser-kv/hawser/internal/durable"
	"github.com/hawser-kv/hawser/internal/invariants"
)

// Append stages entries, which follow each other, into b. They may replace the
// log's end: entries of a deposed leader. They never reach below what is
// applied. The log keeps the entries; nobody may change them.
func (l *Log) Append(b *pebble.Batch, entries []*raftpb.Entry) error {
	if len(entries) == 0 {
		return nil
	}
	first := entries[0].GetIndex()
	if first <= l.applied.index || first > l.last+1 || l.Blank() {
		panic(fmt.Sprintf("raftlog: append at %d to %s", first, l))
	}
	oldLast := l.last
	if first <= oldLast {
		l.cut(first)
	}
	for i, e := range entries {
		if e.GetIndex() != first+uint64(i) || e.GetTerm() < l.terms[len(l.terms)-1].term {
			panic(fmt.Sprintf("raftlog: append entry (%d,%d) to %s", e.GetIndex(), e.GetTerm(), l))
		}
		l.keyBuf = appendLogKey(l.keyBuf[:0], l.id, e.GetIndex())
		size := entryRowSize(e)
		op := b.SetDeferred(len(l.keyBuf), size)
		copy(op.Key, l.keyBuf)
		putEntry(op.Value, l.keyBuf, e)
		if invariants.Enabled {
			l.rowSums.note(e.GetIndex(), op.Value)
		}
		if err := op.Finish(); err != nil {
			return err
		}
		l.push(e, uint32(size))
	}
	for i := l.last + 1; i <= oldLast; i++ {
		if err := l.deleteEntry(b, i); err != nil {
			return err
		}
	}
	l.account()
	return nil
}

// push adds an entry to the log in memory.
func (l *Log) push(e *raftpb.Entry, size uint32) {
	l.last = e.GetIndex()
	if l.terms[len(l.terms)-1].term != e.GetTerm() {
		l.terms = append(l.terms, position{l.last, e.GetTerm()})
	}
	l.sizes = append(l.sizes, size)
	l.bytes += uint64(size)
	l.tail = append(l.tail, e)
	l.tailBytes += uint64(size)
	if e.GetType() != raftpb.EntryNormal && l.last > l.written {
		l.confChanges = append(l.confChanges, l.last)
	}
}

// cut removes the entries from index on, in memory.
func (l *Log) cut(index uint64) {
	for ; l.last >= index; l.last-- {
		size := uint64(l.sizes[len(l.sizes)-1])
		l.sizes = l.sizes[:len(l.sizes)-1]
		l.bytes -= size
		if n := len(l.tail); n > 0 {
			l.tail = slices.Delete(l.tail, n-1, n)
			l.tailBytes -= size
		}
	}
	l.terms = slices.DeleteFunc(l.terms, func(p position) bool { return p.index > l.last })
	l.confChanges = slices.DeleteFunc(l.confChanges, func(i uint64) bool { return i > l.last })
}

func (l *Log) deleteEntry(b *pebble.Batch, index uint64) error {
	l.keyBuf = appendLogKey(l.keyBuf[:0], l.id, index)
	return b.Delete(l.keyBuf, nil)
}

// deleteEntries stages the removal of the entries [lo, hi).
func (l *Log) deleteEntries(b *pebble.Batch, lo, hi uint64) error {
	if hi-lo > maxPointDeletes {
		return b.DeleteRange(durable.LogEntryKey(l.id, lo), durable.LogEntryKey(l.id, hi), nil)
	}
	for i := lo; i < hi; i++ {
		if err := l.deleteEntry(b, i); err != nil {
			return err
		}
	}
	return nil
}

// HardState returns the term, vote and commit index as staged.
func (l *Log) HardState() HardState { return l.hs }

// SetHardState stages raft's HardState and reports whether it staged a row. One
// in which only the commit index moved is not written. That is safe: in Raft
// the commit index is volatile. A voter that restarts learns it from a leader,
// and if it is the leader, by committing an entry of its new term; what it
// answered before rested on the entries, which are synced, not on the index.
// What restart needs is that the index is not below what is applied, and
// InitialState sees to that: the applied state commits after, and in the order
// of the engine's log, the entries that it covers. The price is that a replica
// that restarts may serve an older state until it hears from a leader
// (revisions.md R10 counts on that).
//
// One commit index is written: that of an entry which changes the configuration.
// raft takes a configuration when it is applied, and is right only if nobody is
// more than one change behind what it has acknowledged: who acknowledges what
// comes after a change knows that the change is committed, and does not campaign
// before it has applied it. Who forgot that in a crash could win an election with
// the voters of before.
func (l *Log) SetHardState(b *pebble.Batch, hs HardState) (staged bool, err error) {
	if hs.Term < l.hs.Term || hs.Commit < l.hs.Commit {
		panic(fmt.Sprintf("raftlog: hard state %+v after %+v of %s", hs, l.hs, l))
	}
	moved := hs.Term != l.hs.Term || hs.Vote != l.hs.Vote
	if moved && hs.Term == l.hs.Term && l.hs.Vote != 0 {
		panic(fmt.Sprintf("raftlog: second vote in a term: %+v after %+v of %s", hs, l.hs, l))
	}
	l.hs = hs
	if !moved && (len(l.confChanges) == 0 || l.confChanges[0] > hs.Commit) {
		return false, nil
	}
	return true, l.StageHardState(b)
}

// StageHardState stages the HardState as it is now, with the commit index.
func (l *Log) StageHardState(b *pebble.Batch) error {
	// A row may name a commit index only if the entries up to it are rows, too:
	// a follower can know of a commit whose entries come with this very batch.
	row := l.hs
	row.Commit = min(row.Commit, l.last)
	l.written = max(l.written, row.Commit)
	l.confChanges = slices.DeleteFunc(l.confChanges, func(i uint64) bool { return i <= l.written })
	l.keyBuf = durable.AppendGroupKey(l.keyBuf[:0], l.id, durable.KindHardState)
	l.rowBuf = appendHardState(l.rowBuf[:0], l.keyBuf, row)
	return b.Set(l.keyBuf, l.rowBuf, nil)
}

// WrittenCommit returns the commit index that the newest staged HardState row names.
func (l *Log) WrittenCommit() uint64 { return l.written }

// SetConfState stages the configuration as applied.
func (l *Log) SetConfState(b *pebble.Batch, cs *raftpb.ConfState) error {
	l.cs = cs
	key := durable.GroupKey(l.id, durable.KindConfState)
	return b.Set(key, confStateRow(key, cs), nil)
}

// SetApplied stages the applied state; machine appends the state machine's
// part. Call Release when raft knows of it.
func (l *Log) SetApplied(b *pebble.Batch, index, term uint64, machine func(dst []byte) []byte) error {
	if index < l.applied.index || index > l.last {
		panic(fmt.Sprintf("raftlog: applied %d of %s", index, l))
	}
	l.applied = position{index, term}
	l.keyBuf = durable.AppendGroupKey(l.keyBuf[:0], l.id, durable.KindApplied)
	l.rowBuf = machine(beginRow(l.rowBuf[:0], index, term))
	l.rowBuf = rows.Seal(l.rowBuf, 0, l.keyBuf)
	return b.Set(l.keyBuf, l.rowBuf, nil)
}

// Release says that raft knows that the entries up to index are applied. They leave the
// tail, but keep bytes of it. What raft does not know to be applied it may read at any time,
// to apply it or before it campaigns, and a read that fails then ends the process: so that
// stays in memory, and in the log.
func (l *Log) Release(index, keep uint64) {
	if index < l.released || index > l.applied.index {
		panic(fmt.Sprintf("raftlog: release %d of %s", index, l))
	}
	l.released = index
	if l.tailBytes > keep {
		l.dropTail(index, keep)
	}
	l.account()
}

// DropAppliedTail removes what is applied from memory. Followers that need it read
// the engine.
func (l *Log) DropAppliedTail() { l.Release(l.released, 0) }

// dropTail removes entries up to index from the tail until it has no
// more than keep bytes.
func (l *Log) dropTail(index, keep uint64) {
	n := 0
	for i := l.tailFirst(); i <= index && n < len(l.tail) && l.tailBytes > keep; i++ {
		l.tailBytes -= uint64(l.sizes[i-l.trunc.index-1])
		l.tail[n] = nil // Entries hands out copies of the slice, so it is ours
		n++
	}
	switch {
	case n < len(l.tail):
		l.tail = l.tail[n:]
	case cap(l.tail) <= maxIdleTail:
		l.tail = l.tail[:0]
	default:
		l.tail = nil
	}
}

// maxIdleTail bounds the array that an empty tail keeps, so that a group that
// once had a backlog does not hold memory for it.
const maxIdleTail = 64

// Truncate stages the removal of the entries up to index, which must be released, and applied
// durably: the caller has seen a sync complete that covers the applied state.
func (l *Log) Truncate(b *pebble.Batch, index uint64) error {
	if index > l.released {
		panic(fmt.Sprintf("raftlog: truncate at %d, which is not released, of %s", index, l))
	}
	if index <= l.trunc.index {
		return nil
	}
	term, err := l.Term(index)
	if err != nil {
		return err
	}
	if err := l.deleteEntries(b, l.trunc.index+1, index+1); err != nil {
		return err
	}
	l.dropTail(index, 0)
	l.bytes -= l.BytesTo(index)
	l.sizes = l.sizes[index-l.trunc.index:]
	l.trunc = position{index, term}
	l.terms = slices.DeleteFunc(l.terms, func(p position) bool { return p.index <= index })
	l.terms = slices.Insert(l.terms, 0, l.trunc)
	l.account()
	l.keyBuf = durable.AppendGroupKey(l.keyBuf[:0], l.id, durable.KindTruncated)
	l.rowBuf = appendNumbers(l.rowBuf[:0], l.keyBuf, index, term)
	return b.Set(l.keyBuf, l.rowBuf, nil)
}

// TruncateAt returns the largest index, not above limit, at which the log may
// be cut so that of the entries up to limit the newest keepEntries remain, or
// fewer if these have more than keepBytes.
func (l *Log) TruncateAt(limit, keepEntries, keepBytes uint64) uint64 {
	limit = min(limit, l.released)
	at := limit
	for kept := uint64(0); at > l.trunc.index && limit-at < keepEntries; at-- {
		if kept += uint64(l.sizes[at-l.trunc.index-1]); kept > keepBytes {
			break
		}
	}
	return max(at, l.trunc.index)
}

// BytesTo returns the size of the rows of the entries up to index.
func (l *Log) BytesTo(index uint64) (bytes uint64) {
	for _, size := range l.sizes[:min(max(index, l.trunc.index), l.last)-l.trunc.index] {
		bytes += uint64(size)
	}
	return bytes
}

func appendLogKey(dst []byte, id, index uint64) []byte {
	return binary.BigEndian.AppendUint64(durable.AppendGroupKey(dst, id, durable.KindLog), index)
}
