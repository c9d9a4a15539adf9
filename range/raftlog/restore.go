package raftlog

import (
	"fmt"

	"github.com/cockroachdb/pebble/v2"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/hawser-kv/hawser/internal/durable"
)

// A snapshot of a group carries the rows of its applied state, its configuration and
// its state machine as they are. What says how far the log goes and what the
// replica has promised is the receiver's own: RestoredRows.

// ReadMetadata returns what a snapshot of the group would say that is made of the
// view r: the index and term of the entry that is applied last, and the
// configuration as of it. Errors: ErrNotFound, ErrCorrupt.
func ReadMetadata(r pebble.Reader, id uint64) (*raftpb.SnapshotMetadata, error) {
	a, err := ReadApplied(r, id)
	if err != nil {
		return nil, err
	}
	key, row, err := mustRow(r, id, durable.KindConfState)
	if err != nil {
		return nil, err
	}
	cs, err := decodeConfState(key, row)
	if err != nil {
		return nil, err
	}
	return &raftpb.SnapshotMetadata{ConfState: cs, Index: &a.Index, Term: &a.Term}, nil
}

// Row is a row of the engine.
type Row struct{ Key, Value []byte }

// RestoredRows returns the rows of a replica's log, in the order of their keys, once a
// snapshot is installed that ends with the entry at (index, term): an empty log after
// it, and the replica's own HardState. With the rows of the snapshot they are all that
// the replica has afterwards: older entries must go in the same step.
func RestoredRows(id, index, term uint64, hs HardState) []Row {
	hs.Commit = index // entries after the snapshot are not here yet
	hsKey, truncKey := durable.GroupKey(id, durable.KindHardState), durable.GroupKey(id, durable.KindTruncated)
	return []Row{
		{hsKey, appendHardState(nil, hsKey, hs)},
		{truncKey, appendNumbers(nil, truncKey, index, term)},
	}
}

// Restored makes the log what the rows of the engine say, after a snapshot was
// installed. They must be those of a snapshot that ends with the entry at (index,
// term), and hold the term and vote that the log had. Errors: ErrCorrupt.
func (l *Log) Restored(index, term uint64, hs HardState) error {
	fresh, err := Load(l.db, l.id)
	if err != nil {
		return err
	}
	if fresh.applied != (position{index, term}) || fresh.trunc != fresh.applied || fresh.last != index ||
		fresh.hs.Term != hs.Term || fresh.hs.Vote != hs.Vote {
		return fmt.Errorf("after a snapshot at (%d,%d) of term %d vote %d: %s: %w", index, term, hs.Term, hs.Vote, fresh, ErrCorrupt)
	}
	budget := l.budget
	l.Close()
	*l = *fresh
	l.hs.Commit = max(hs.Commit, index)
	l.UseBudget(budget)
	return nil
}
