package counts

import (
	"testing"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
)

// A replica that catches up may apply so much in one batch that several checkpoints pass before its commit.
func TestLateRowOfALongBatchIsNotReplayedForEver(t *testing.T) {
	const applied = 100
	e := openEngine(t, vfs.NewMem())
	defer e.db.Close()
	loaded, _, err := Load(e.db, 0, Options{})
	if err != nil {
		t.Fatal(err)
	}
	for _, x := range []*Index{loaded, New(Options{})} {
		e.checkpoint(t, x, applied, false)
		b := e.db.NewBatch()
		apply(t, x, b, 5, Change{Key: []byte("a"), Delta: 1})
		e.checkpoint(t, x, applied, false)
		e.checkpoint(t, x, applied, false)
		if err := b.Commit(pebble.NoSync); err != nil {
			t.Fatal(err)
		}
		e.checkpoint(t, x, applied, false)
		if _, from, err := Load(e.db, 0, Options{}); err != nil || from <= applied {
			t.Errorf("a replay begins at revision %d, which is counted already: %v", from, err)
		}
	}
}
