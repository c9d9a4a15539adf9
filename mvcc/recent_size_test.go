package mvcc

import (
	"fmt"
	"math/rand/v2"
	"testing"
)

func TestRecentGrowsWithItsKeysNotWithItsWrites(t *testing.T) {
	c, rng, row := newRecent(DefaultRecentBytes), rand.New(rand.NewPCG(1, 1)), make([]byte, 256)
	var rev int64
	key := func(i int) []byte { return fmt.Appendf(nil, "key-%08d", i) }
	put := func(i int) { rev++; c.put(key(i), rev, 0, row) }
	check := func(keys, minFound, maxBytes int) {
		t.Helper()
		var found, bytes int
		for i := range keys {
			if c.has(key(i), withValue) {
				found++
			}
		}
		for i := range c.shards {
			bytes += len(c.shards[i].chunks) * c.shards[i].chunkBytes
		}
		if found < minFound || bytes > maxBytes {
			t.Errorf("%d of %d keys in %d bytes, want at least %d in at most %d", found, keys, bytes, minFound, maxBytes)
		}
	}
	for range 300_000 {
		put(rng.IntN(10_000))
	}
	check(10_000, 9_700, DefaultRecentBytes/4)
	for i := range 150_000 {
		put(i)
	}
	check(150_000, 135_000, DefaultRecentBytes)
}
