package host

import (
	"math/rand/v2"
	"testing"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/hawser-kv/hawser/internal/durable"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/range/engine"
)

func TestSweepIsRecorded(t *testing.T) {
	e, err := engine.Open(engine.Standalone(engine.Config{FS: vfs.NewMem(), Dir: "data", NewIDs: func() (uint64, uint64) { return 1, 2 }}))
	must(t, err)
	var debt sweepDebt
	debt.beginPass(e.DB)
	must(t, debt.endPass(e))
	if debt.load(e.DB) {
		t.Error("a start after the sweep finds debt")
	}
	must(t, e.Close())
}

// fillKiB creates n incompressible keys of 1 KiB.
func (r *receiver) fillKiB(prefix byte, n int, rev int64) {
	random := rand.NewChaCha8([32]byte{prefix})
	effects := make([]mvcc.Effect, n)
	for i := range effects {
		key := make([]byte, 1<<10)
		_, _ = random.Read(key)
		key[0] = prefix
		effects[i] = mvcc.Effect{Key: key, Version: 1, Sub: uint32(i)}
	}
	b := r.engine.DB.NewBatch()
	must(r.t, r.cfg.MVCC.Apply(b, rev, effects))
	must(r.t, b.Commit(pebble.Sync))
}

func TestALargeIndexIsSweptOnceEnoughWasDropped(t *testing.T) {
	const kept, dropped = 12_000, 500
	large, first, second := descriptor(1, "", "m"), descriptor(2, "m", "t"), descriptor(3, "t", "")
	r := newReceiver(t, large, first, second)
	must(t, r.EnsureBoundaries([]uint64{1, 2, 3}))
	connect(r).cut(large, first, second)
	r.fillKiB('a', kept, 2)
	r.fillKiB('n', dropped, 3)
	r.fillKiB('u', dropped, 4)
	must(t, r.engine.DB.Flush())
	for _, when := range []string{"a small erasure", "the next start"} {
		connect(r).cut(large, listing(first, 0, 5), second)
		if n := r.countRows(durable.EventPrefix); n != kept+2*dropped || !r.Eraser.Idle() {
			t.Fatalf("%s sweeps the index: %d rows are left", when, n)
		}
		r = r.crash()
	}
	connect(r).cut(large, listing(first, 0, 5), listing(second, 0, 5))
	if n := r.countRows(durable.EventPrefix); n != kept {
		t.Errorf("%d rows are left after both erasures, want %d", n, kept)
	}
}

func TestADeferredSweepRunsOnceTheIndexHasShrunk(t *testing.T) {
	large, small := descriptor(1, "", "m"), descriptor(2, "m", "")
	r := newReceiver(t, large, small)
	must(t, r.EnsureBoundaries([]uint64{1, 2}))
	connect(r).cut(large, small)
	r.fillKiB('a', 12_000, 2)
	r.fillKiB('n', 10, 3)
	must(t, r.engine.DB.Flush())
	connect(r).cut(large, listing(small, 0, 5))
	lower, upper := mvcc.EventSpan(0, 2)
	must(t, r.engine.DB.DeleteRange(lower, upper, pebble.NoSync))
	must(t, r.engine.DB.Compact(t.Context(), lower, upper, false))
	if n := r.countRows(durable.EventPrefix); n != 10 {
		t.Fatalf("%d stale rows are left before the sweep, want 10", n)
	}
	for range sweepRecheckTicks {
		r.Eraser.Tick()
	}
	connect(r).cut(large, listing(small, 0, 5))
	if n := r.countRows(durable.EventPrefix); n != 0 {
		t.Errorf("%d stale rows are left", n)
	}
}

func TestANodeThatHasDroppedNothingOwesNoSweep(t *testing.T) {
	whole := descriptor(1, "", "")
	r := newReceiver(t, whole)
	connect(r).cut(whole)
	if new(sweepDebt).load(r.engine.DB) {
		t.Error("the next start would sweep after a merge")
	}
}
