package stats

import (
	"fmt"
	"testing"
	"time"

	"github.com/hawser-kv/hawser/mvcc"
)

func TestCompressionFollowsTheReplicas(t *testing.T) {
	const size, keys = 64 << 10, 40
	f := newFixture(t, 256<<10)
	expect := func(when string, values int64) {
		t.Helper()
		if got, want := f.m.Compression().Saved, values*size*7/8; got < want*99/100 || got > want*101/100 {
			t.Errorf("%s: %d bytes are saved, want about %d", when, got, want)
		}
	}
	for i := range keys {
		effects := []mvcc.Effect{f.putEffect(fmt.Sprintf("k%02d", i), size)}
		mvcc.Compress(effects)
		f.commit(effects[0])()
	}
	expect("before any scan", keys)
	f.restart(256 << 10)
	f.pass(3 * time.Second)
	expect("after a start", keys)
	for i := range keys / 2 {
		f.delete(fmt.Sprintf("k%02d", i))
	}
	f.compact()
	f.pass(3 * time.Second)
	expect("after a compaction", keys/2)
	f.ranges = nil
	f.pass(3 * time.Second)
	expect("after the replica has left", 0)
}

func TestExpand(t *testing.T) {
	c := Compression{Bytes: 800, Saved: 700}
	// 50: half is compacted since. 1000: most is not measured yet, and may be incompressible.
	for stored, want := range map[int64]int64{0: 0, 50: 400, 100: 800, 1000: 1700} {
		if got := c.Expand(stored); got != want {
			t.Errorf("Expand(%d) = %d, want %d", stored, got, want)
		}
	}
}

// A scan may come before the tombstones of a span deletion are written.
func TestSizesFollowASpanDeletionThatIsScannedWhilePending(t *testing.T) {
	f := newFixture(t, 256<<10)
	for i := range 50 {
		f.put(fmt.Sprintf("k%02d", i), 1000)
	}
	f.commit(mvcc.Effect{Key: []byte("k"), End: []byte("l"), Count: 50, Tombstone: true})()
	f.restart(256 << 10)
	f.pass(3 * time.Second)
	for len(f.PendingIn(nil, nil)) > 0 {
		_, err := f.MaterialiseStep(1000)
		must(t, err)
	}
	f.compact()
	f.pass(3 * time.Second)
	if got := f.m.Compression().Bytes; got > 1000 {
		t.Errorf("%d bytes are left", got)
	}
}

func TestHurryLiftsThePaceOfScansAfterACompaction(t *testing.T) {
	for _, hurry := range []bool{false, true} {
		f := newFixture(t, 1<<20)
		for i := range 40 {
			f.put(fmt.Sprint("k", i%20), 1<<20)
		}
		f.pass(5 * time.Second)
		f.compact()
		f.m.rescanBudget, f.m.cfg.Hurry = -rescanBurst, func() bool { return hurry }
		f.pass(3 * time.Second)
		if got := f.m.Compression().Bytes; (got < 21<<20) != hurry {
			t.Errorf("hurry %v: %d bytes are counted", hurry, got)
		}
	}
}

func TestSettleNeedsNoTime(t *testing.T) {
	f := newFixture(t, 1<<20)
	for i := range 40 {
		f.put(fmt.Sprint("k", i%20), 1<<20)
	}
	f.pass(5 * time.Second)
	f.compact()
	f.m.Settle(t.Context())
	if got := f.m.Compression().Bytes; got>>20 != 20 {
		t.Errorf("%d bytes are counted, want 20 MiB", got)
	}
}
