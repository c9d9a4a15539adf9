package engine

import (
	"math/rand/v2"
	"testing"
)

func TestReadaheadStaysAheadOfAScan(t *testing.T) {
	const block = 4200
	var r readahead
	var covered int64
	random := rand.New(rand.NewPCG(1, 2))
	for i, offset := 0, int64(1<<20); i < 1000; i, offset = i+1, offset+block*(1+random.Int64N(3)) {
		if i >= readaheadAfter && offset+block > covered {
			t.Fatalf("read %d at %d was not prefetched", i, offset)
		}
		if at, n := r.read(offset, block); n > 0 {
			if covered != 0 && at != covered || at+n > offset+min(max(offset-1<<20, 2*readaheadBytes), 2*maxReadaheadBytes) {
				t.Fatalf("read %d at %d prefetches from %d, after a prefetch up to %d", i, offset, at, covered)
			}
			covered = at + n
		}
	}
}

func TestReadaheadIgnoresPointReads(t *testing.T) {
	var r readahead
	random := rand.New(rand.NewPCG(1, 2))
	for range 1000 {
		if at, n := r.read(random.Int64N(8<<20), 4200); n > 0 {
			t.Fatalf("prefetched %d bytes at %d", n, at)
		}
	}
}
