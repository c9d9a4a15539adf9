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
