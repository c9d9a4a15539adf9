package raftlog

import (
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/hawser-kv/hawser/internal/durable"
	"github.com/hawser-kv/hawser/internal/pebblerow"
)

// Load skips most of a long log, which still has every term and entry.
func TestLongLogLoadsWithoutBeingRead(t *testing.T) {
	const applied, last, maxMessage = 3000, 3010, 64 << 10
	rng := rand.New(rand.NewPCG(1, 1))
	db := openDB(t)
	l := newGroup(t, db, testGroup, 1, 2, 3)
	want := map[uint64]*raftpb.Entry{}
	stage(t, db, func(b *pebble.Batch) error {
		term := uint64(InitialTerm)
		for i := uint64(InitialIndex + 1); i <= last; i++ {
			if rng.IntN(200) == 0 || i == applied {
				term += 1 + rng.Uint64N(3)
			}
			want[i] = entry(i, term, strings.Repeat("x", int(i*4)+rng.IntN(8192)))
			must(t, l.Append(b, []*raftpb.Entry{want[i]}))
		}
		_, err := l.SetHardState(b, HardState{Term: term, Commit: applied})
		must(t, err)
		return apply(l, b, applied, want[applied].GetTerm(), func(dst []byte) []byte { return dst })
	})

	exact := l.Bytes()
	l, err := Load(db, testGroup)
	must(t, err)
	if got := l.Bytes(); got < exact*9/10 || got > exact*11/10 {
		t.Errorf("estimated %d bytes of %d", got, exact)
	}
	for i := uint64(InitialIndex + 1); i <= last; {
		got, err := l.Entries(i, last+1, maxMessage)
		must(t, err)
		size := 0
		for _, e := range got {
			if term, _ := l.Term(i); term != want[i].GetTerm() || e.GetIndex() != i || len(e.GetData()) != len(want[i].GetData()) {
				t.Fatalf("entry %d: index %d, term %d, %d bytes", i, e.GetIndex(), term, len(e.GetData()))
			}
			size += len(e.GetData())
			i++
		}
		if len(got) == 0 || size > maxMessage {
			t.Fatalf("%d entries of %d bytes before %d", len(got), size, i)
		}
	}

	// Corruption in a skipped entry is found when a follower needs it.
	skipped := uint64(1500)
	for want[skipped-32].GetTerm() != want[skipped+32].GetTerm() {
		skipped++
	}
	must(t, db.Set(durable.LogEntryKey(testGroup, skipped), []byte("garbage"), nil))
	l, err = Load(db, testGroup)
	must(t, err)
	if _, err := l.Entries(skipped, skipped+1, maxMessage); err == nil || l.Corrupt() == nil {
		t.Errorf("reading a corrupt entry: %v", err)
	}

	var rows uint32
	stage(t, db, func(b *pebble.Batch) error {
		defer func() { rows = b.Count() }()
		return l.Truncate(b, applied)
	})
	if _, found, _ := pebblerow.Get(db, durable.LogEntryKey(testGroup, applied)); found || rows > 2 {
		t.Errorf("truncation wrote %d rows; last entry found: %t", rows, found)
	}
	if l, err = Load(db, testGroup); err != nil || len(l.sizes) != last-applied {
		t.Errorf("after truncation: %v, %v", l, err)
	}
}
