package engine

import (
	"context"
	"errors"
	"testing"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
)

// cancelWaitingCompaction leaves Pebble with a cached pick that was cancelled. It occupies the only slot.
func cancelWaitingCompaction(t *testing.T) (*Engine, *scheduler) {
	e := openSmall(t, vfs.NewMem(), func(o *pebble.Options) {
		o.CompactionConcurrencyRange = func() (int, int) { return 1, 1 }
		o.DisableAutomaticCompactions = true
		o.DisableTableStats = true
	})
	t.Cleanup(func() { succeed(t, e.Close()) })
	succeed(t, e.DB.Delete([]byte("k"), nil), e.Flush(t.Context()))
	e.scheduler.running.Add(1)
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if err := e.Merge(ctx); !errors.Is(err, context.Canceled) {
		t.Fatal(err)
	}
	return e, &e.scheduler
}

func TestACompactionMayBeCancelledAsAnotherEnds(t *testing.T) {
	e, s := cancelWaitingCompaction(t)
	compactionSlot{s}.Done()
	succeed(t, e.Defragment(t.Context()))
	if tables := e.DB.Metrics().Levels[0].TablesCount; tables != 0 {
		t.Errorf("the next defragmentation left %d tables in level 0", tables)
	}
}

func TestPebbleStillPanicsOnACancelledCompaction(t *testing.T) {
	_, s := cancelWaitingCompaction(t)
	defer func() {
		if recover() == nil {
			t.Error("Pebble no longer panics: delete scheduler.go")
		}
	}()
	s.db.Schedule(compactionSlot{s})
}
