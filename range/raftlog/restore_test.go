package raftlog

import (
	"errors"
	"fmt"
	"testing"

	"github.com/cockroachdb/pebble/v2"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/hawser-kv/hawser/internal/durable"
	"github.com/hawser-kv/hawser/internal/pebblerow"
)

// A replica that knows nothing of its group has a log that raft takes; it keeps its
// votes, and is another thing than a replica that has lost rows.
func TestBlankReplicaKeepsItsVotesOnly(t *testing.T) {
	db := openDB(t)
	l, err := LoadBlank(db, testGroup)
	must(t, err)
	first, _ := l.FirstIndex()
	last, _ := l.LastIndex()
	term, err := l.Term(0)
	hs, cs, _ := l.InitialState()
	if !l.Blank() || first != 1 || last != 0 || term != 0 || err != nil || hs.GetTerm() != 0 || hs.GetCommit() != 0 || len(cs.GetVoters()) != 0 {
		t.Errorf("%s: first %d, last %d, term %d, %v, hard state %v, %v", l, first, last, term, err, hs, cs)
	}
	stage(t, db, func(b *pebble.Batch) error {
		_, err := l.SetHardState(b, HardState{Term: 5, Vote: 2})
		return err
	})
	l, err = LoadBlank(db, testGroup)
	must(t, err)
	if hs := l.HardState(); !l.Blank() || hs.Term != 5 || hs.Vote != 2 {
		t.Errorf("%s", l)
	}
	// When the group begins here, the vote counts.
	l = newGroup(t, db, testGroup, 1, 2)
	if hs := l.HardState(); l.Blank() || hs.Term != 5 || hs.Vote != 2 {
		t.Errorf("%s", l)
	}
	if l, err = LoadBlank(db, testGroup); err != nil || l.Blank() {
		t.Errorf("%s, %v", l, err)
	}
	for _, kind := range []byte{durable.KindApplied, durable.KindTruncated} {
		db := openDB(t)
		must(t, db.Set(durable.GroupKey(testGroup, kind), []byte("row"), nil))
		if _, err := LoadBlank(db, testGroup); !errors.Is(err, ErrCorrupt) {
			t.Errorf("a row of kind %c alone: %v", kind, err)
		}
	}
	db = openDB(t)
	must(t, db.Set(durable.LogEntryKey(testGroup, 3), []byte("row"), nil))
	if _, err := LoadBlank(db, testGroup); !errors.Is(err, ErrCorrupt) {
		t.Errorf("an entry alone: %v", err)
	}
}

// A snapshot takes the place of a log: nothing of it is left, the promises are kept.
func TestRestoredLog(t *testing.T) {
	from, db := openDB(t), openDB(t)
	sender := newGroup(t, from, testGroup, 1, 2)
	stage(t, from, func(b *pebble.Batch) error {
		return errors.Join(
			sender.Append(b, []*raftpb.Entry{entry(2, 2, "a"), entry(3, 4, "b")}),
			sender.SetConfState(b, &raftpb.ConfState{Voters: []uint64{1, 2}, Learners: []uint64{3}}),
			apply(sender, b, 3, 4, appendMachine("new")))
	})
	md, err := ReadMetadata(from, testGroup)
	must(t, err)
	if md.GetIndex() != 3 || md.GetTerm() != 4 || fmt.Sprint(md.GetConfState().GetLearners()) != "[3]" {
		t.Fatalf("metadata %v", md)
	}
	l := newGroup(t, db, testGroup, 1, 2)
	b := &Budget{}
	l.UseBudget(b)
	hs := HardState{Term: 7, Vote: 2, Commit: 1}
	stage(t, db, func(b *pebble.Batch) error {
		_, err := l.SetHardState(b, hs)
		return errors.Join(err, l.Append(b, []*raftpb.Entry{entry(2, 2, "a"), entry(3, 3, "other"), entry(4, 3, "other")}))
	})
	if err := l.Restored(3, 4, hs); !errors.Is(err, ErrCorrupt) {
		t.Errorf("rows of before are taken for a snapshot: %v", err)
	}
	stage(t, db, func(b *pebble.Batch) error {
		must(t, b.DeleteRange(durable.GroupKey(testGroup, 0), durable.GroupKey(testGroup+1, 0), nil))
		for _, kind := range []byte{durable.KindApplied, durable.KindConfState} {
			row, _, err := pebblerow.Get(from, durable.GroupKey(testGroup, kind))
			must(t, errors.Join(err, b.Set(durable.GroupKey(testGroup, kind), row, nil)))
		}
		for _, r := range RestoredRows(testGroup, 3, 4, hs) {
			must(t, b.Set(r.Key, r.Value, nil))
		}
		return nil
	})
	must(t, l.Restored(3, 4, hs))
	if got := l.HardState(); got.Term != 7 || got.Vote != 2 || got.Commit != 3 {
		t.Errorf("hard state %+v", got)
	}
	if tail, rows := b.Used(); tail != 0 || rows != 0 || l.Bytes() != 0 {
		t.Errorf("%s: %d and %d bytes of the budget", l, tail, rows)
	}
	stage(t, db, func(b *pebble.Batch) error { return l.Append(b, []*raftpb.Entry{entry(4, 7, "next")}) })
	again, err := Load(db, testGroup)
	must(t, err)
	if again.String() != l.String() || again.WrittenCommit() != 3 {
		t.Errorf("%s, loaded %s", l, again)
	}
}

// A commit index is written when an entry up to it changes the configuration, and
// only then.
func TestCommitOfAConfChangeIsWritten(t *testing.T) {
	db := openDB(t)
	l := newGroup(t, db, testGroup, 1, 2, 3)
	change := entry(4, 1, "x")
	change.Type = raftpb.EntryConfChangeV2.Enum()
	commit := func(to uint64) (staged bool) {
		stage(t, db, func(b *pebble.Batch) (err error) {
			staged, err = l.SetHardState(b, HardState{Term: 1, Commit: to})
			return err
		})
		return staged
	}
	stage(t, db, func(b *pebble.Batch) error {
		return l.Append(b, []*raftpb.Entry{entry(2, 1, "a"), entry(3, 1, "b"), change, entry(5, 1, "c")})
	})
	if commit(3) {
		t.Error("the commit of a command was written")
	}
	l, err := Load(db, testGroup)
	must(t, err)
	if !commit(5) || l.WrittenCommit() != 5 {
		t.Errorf("the commit of a change was not written: %s", l)
	}
	if commit(5) {
		t.Error("it was written twice")
	}
	again, err := Load(db, testGroup)
	must(t, err)
	if got := again.HardState().Commit; got != 5 {
		t.Errorf("after a crash %d is committed", got)
	}
	// A change that another leader has replaced counts no more.
	change = entry(6, 1, "x")
	change.Type = raftpb.EntryConfChangeV2.Enum()
	stage(t, db, func(b *pebble.Batch) error { return l.Append(b, []*raftpb.Entry{change}) })
	stage(t, db, func(b *pebble.Batch) error { return l.Append(b, []*raftpb.Entry{entry(6, 1, "d"), entry(7, 1, "e")}) })
	if commit(7) {
		t.Error("the commit of a replaced change was written")
	}
}

// Loading begins behind what was cut off: what is left of its rows is not looked at.
func TestLoadBeginsBehindWhatWasCut(t *testing.T) {
	db := openDB(t)
	l := newGroup(t, db, testGroup, 1)
	stage(t, db, func(b *pebble.Batch) error {
		return errors.Join(l.Append(b, []*raftpb.Entry{entry(2, 1, "a"), entry(3, 1, "b"), entry(4, 1, "c")}),
			apply(l, b, 4, 1, appendMachine("m")), l.Truncate(b, 3))
	})
	must(t, db.Set(durable.LogEntryKey(testGroup, 2), []byte("of long ago"), nil))
	again, err := Load(db, testGroup)
	if err != nil || again.String() != l.String() {
		t.Errorf("%s: %v, want %s", again, err, l)
	}
}
