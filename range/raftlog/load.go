package raftlog

import (
	"encoding/binary"
	"errors"
	"fmt"

	"github.com/cockroachdb/pebble/v2"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/hawser-kv/hawser/internal/durable"
	"github.com/hawser-kv/hawser/internal/invariants"
	"github.com/hawser-kv/hawser/internal/pebblerow"
)

// Load reads a group's log and Raft state. It checks the rows, except most applied
// entries of a long log, and that the rows agree with each other: a group that
// would start on damaged state answers ErrCorrupt here and is not served.
// ErrNotFound: the engine has no such group, or only a vote of it.
func Load(db pebble.Reader, id uint64) (*Log, error) {
	l := &Log{id: id, db: db}
	if err := l.load(); err != nil {
		return nil, fmt.Errorf("load group %d: %w", id, err)
	}
	return l, nil
}

func (l *Log) load() error {
	csKey := durable.GroupKey(l.id, durable.KindConfState)
	csRow, found, err := pebblerow.Get(l.db, csKey)
	if err != nil {
		return err
	}
	if !found {
		return l.loadNothing()
	}
	if l.cs, err = decodeConfState(csKey, csRow); err != nil {
		return err
	}
	if err := l.loadState(); err != nil {
		return err
	}
	return l.loadEntries()
}

// LoadBlank is Load for a replica that other replicas have spoken to: if the engine
// has no such group, or only a vote of it, it returns the log of a blank replica. A
// blank replica knows no configuration, votes, has no entries and takes none; it
// becomes a replica when a snapshot is installed, or another one in its place when
// the group begins here (Bootstrap).
func LoadBlank(db pebble.Reader, id uint64) (*Log, error) {
	l, err := Load(db, id)
	if !errors.Is(err, ErrNotFound) {
		return l, err
	}
	l = &Log{id: id, db: db, cs: &raftpb.ConfState{}, terms: []position{{}}}
	err = l.loadHardState()
	if err == nil && l.hs.Commit != 0 {
		err = fmt.Errorf("a blank replica has %d committed: %w", l.hs.Commit, ErrCorrupt)
	}
	if err == nil {
		err = l.scan(0, 0, func(index uint64, _, _ []byte) error {
			return fmt.Errorf("entry %d but no conf state: %w", index, ErrCorrupt)
		})
	}
	if err != nil {
		return nil, fmt.Errorf("load blank group %d: %w", id, err)
	}
	return l, nil
}

// Blank says that the replica knows nothing of its group but its own votes.
func (l *Log) Blank() bool { return l.trunc.index == 0 }

// loadNothing tells a group that is not here from one that lost a row.
func (l *Log) loadNothing() error {
	for _, kind := range []byte{durable.KindTruncated, durable.KindApplied} {
		_, found, err := pebblerow.Get(l.db, durable.GroupKey(l.id, kind))
		if err != nil {
			return err
		}
		if !found {
			continue
		}
		// A split, on another goroutine, may have begun the group since the conf state was
		// looked for. It writes all rows at once.
		_, begun, err := pebblerow.Get(l.db, durable.GroupKey(l.id, durable.KindConfState))
		if err != nil {
			return err
		}
		if !begun {
			return fmt.Errorf("a row of kind %c but no conf state: %w", kind, ErrCorrupt)
		}
	}
	return ErrNotFound
}

// mustRow returns a row that every group has.
func mustRow(r pebble.Reader, id uint64, kind byte) (key, row []byte, err error) {
	key = durable.GroupKey(id, kind)
	row, found, err := pebblerow.Get(r, key)
	if err == nil && !found {
		err = fmt.Errorf("no row of kind %c: %w", kind, ErrCorrupt)
	}
	return key, row, err
}

func (l *Log) loadState() error {
	key, row, err := mustRow(l.db, l.id, durable.KindTruncated)
	if err != nil {
		return err
	}
	if err := decodeNumbers(key, row, &l.trunc.index, &l.trunc.term); err != nil {
		return err
	}
	if key, row, err = mustRow(l.db, l.id, durable.KindApplied); err != nil {
		return err
	}
	a, err := DecodeApplied(key, row)
	if err != nil {
		return err
	}
	l.applied, l.released = position{a.Index, a.Term}, a.Index
	// A group that has just begun may have no HardState (Bootstrap); where a later term wrote entries,
	// check finds it missing. A vote before the beginning knows of no commit.
	l.hs = HardState{Term: InitialTerm}
	if err := l.loadHardState(); err != nil {
		return err
	}
	l.hs.Commit = max(l.hs.Commit, InitialIndex)
	if len(l.cs.GetVoters()) == 0 {
		return fmt.Errorf("conf state without voters: %w", ErrCorrupt)
	}
	return nil
}

// loadHardState reads the term and vote, if they have a row.
func (l *Log) loadHardState() error {
	key := durable.GroupKey(l.id, durable.KindHardState)
	row, found, err := pebblerow.Get(l.db, key)
	if err == nil && found {
		l.hs, err = decodeHardState(key, row)
	}
	return err
}

func (l *Log) loadEntries() error {
	l.last = l.trunc.index
	l.terms = append(l.terms, l.trunc)
	l.written = max(l.hs.Commit, l.applied.index)
	// From the first entry on: the deletions of those before it may still be in the
	// engine, many of them, and a scan would visit each.
	load := func(index uint64, key, row []byte) error {
		if index != l.last+1 {
			return fmt.Errorf("entry %d follows entry %d: %w", index, l.last, ErrCorrupt)
		}
		e, err := decodeEntry(key, row, index)
		if err != nil {
			return err
		}
		if last := l.terms[len(l.terms)-1].term; e.GetTerm() < last {
			return fmt.Errorf("entry %d has term %d after term %d: %w", index, e.GetTerm(), last, ErrCorrupt)
		}
		l.push(e, uint32(len(row)))
		if invariants.Enabled {
			l.rowSums.note(index, row)
		}
		if index <= l.applied.index {
			l.dropTail(index, 0)
		}
		return nil
	}
	err := l.scan(l.trunc.index+1, 0, func(index uint64, key, row []byte) error {
		if l.bytes >= maxLoadedBytes && index < l.applied.index {
			return errLongLog
		}
		return load(index, key, row)
	})
	if errors.Is(err, errLongLog) {
		if err = l.skipApplied(); err == nil {
			err = l.scan(l.last+1, 0, load)
		}
		if invariants.Enabled && err == nil {
			l.verifyTerms()
		}
	}
	if err != nil {
		return err
	}
	return l.check()
}

// check compares the rows with each other. The engine keeps the order of
// batches, so a crash cannot make these untrue.
func (l *Log) check() error {
	at, _ := l.Term(l.applied.index)
	switch {
	case l.applied.index < l.trunc.index:
		return fmt.Errorf("applied %d below truncated %d: %w", l.applied.index, l.trunc.index, ErrCorrupt)
	case l.applied.index > l.last:
		return fmt.Errorf("applied %d beyond the log's end %d: %w", l.applied.index, l.last, ErrCorrupt)
	case l.applied.term != at:
		return fmt.Errorf("applied %d in term %d, in the log it has term %d: %w", l.applied.index, l.applied.term, at, ErrCorrupt)
	case l.hs.Commit > l.last:
		return fmt.Errorf("committed %d beyond the log's end %d: %w", l.hs.Commit, l.last, ErrCorrupt)
	case l.hs.Term < l.terms[len(l.terms)-1].term:
		return fmt.Errorf("term %d below the last entry's term %d: %w", l.hs.Term, l.terms[len(l.terms)-1].term, ErrCorrupt)
	}
	return nil
}

// scan visits the rows of entries [lo, hi); hi 0 means to the end. key and row
// are valid during the call.
func (l *Log) scan(lo, hi uint64, fn func(index uint64, key, row []byte) error) error {
	upper := durable.GroupKey(l.id, durable.KindLog+1)
	if hi > 0 {
		upper = durable.LogEntryKey(l.id, hi)
	}
	return pebblerow.Visit(l.db, durable.LogEntryKey(l.id, lo), upper, func(key, row []byte) error {
		const prefix = 1 + 8 + 1 // durable.GroupKey
		if len(key) != prefix+8 {
			return fmt.Errorf("key %x: %w", key, ErrCorrupt)
		}
		return fn(binary.BigEndian.Uint64(key[prefix:]), key, row)
	})
}
