package mvcc

import (
	"fmt"
	"testing"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
)

// A compaction overtakes a replica's snapshot, so the replica applies its log below the GC threshold.
// That log has a creation, a large delete and a split.
func TestReplicaCatchesUpBelowTheGCThreshold(t *testing.T) {
	fs := vfs.NewMem()
	db, s := openStore(t, fs, NoHost, Options{})
	commit := func(stage func(*pebble.Batch) error) {
		t.Helper()
		b := db.NewBatch()
		if err := stage(b); err != nil {
			t.Fatal(err)
		}
		if err := b.Commit(pebble.Sync); err != nil {
			t.Fatal(err)
		}
	}
	apply := func(rev int64, e Effect) {
		t.Helper()
		commit(func(b *pebble.Batch) error { return s.Apply(b, rev, []Effect{e}) })
	}
	key := func(i int64) []byte { return fmt.Append(nil, "k", i) }
	for i := range int64(8) {
		apply(2+i, Effect{Key: key(i), Version: 1})
	}
	if err := s.SetForgotten(100); err != nil {
		t.Fatal(err)
	}
	apply(20, Effect{Key: key(8), Version: 1})
	apply(21, Effect{Key: key(2), End: key(5), Tombstone: true, Count: 3})
	must(t, s.EnsureBoundary(key(6)))

	for start := range 2 {
		left, errLeft := s.Latest().Count(key(0), key(6))
		right, errRight := s.Latest().Count(key(6), nil)
		if left != 3 || right != 3 || errLeft != nil || errRight != nil {
			t.Errorf("start %d: the halves have %d and %d keys: %v, %v", start, left, right, errLeft, errRight)
		}
		if err := db.Close(); err != nil {
			t.Fatal(err)
		}
		if start == 0 {
			db, s = openStore(t, fs, NoHost, Options{})
		}
	}
}
