package mvcc

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"testing"
)

func TestRecentGrowsWithItsKeysNotWithItsWrites(t *testing.T) {
	c, rng, row := newRecent(DefaultRecentBytes), rand.New(rand.NewPCG(1, 1)), make([]byte, 256)
	var rev int64
	newest := make(map[int]int64)
	key := func(i int) []byte { return fmt.Appendf(nil, "key-%08d", i) }
	put := func(i int) { rev++; newest[i] = rev; copy(row, key(i)); c.put(Place{}, key(i), rev, 0, row) }
	check := func(keys, minFound, maxBytes int) {
		t.Helper()
		var found, size int
		for i := range keys {
			if got, at, ok := c.get(nil, key(i), rev); ok {
				if at != newest[i] || !bytes.HasPrefix(got, key(i)) {
					t.Fatalf("key %d has %.12q at %d, and was put at %d", i, got, at, newest[i])
				}
				found++
			}
		}
		for i := range c.shards {
			size += len(c.shards[i].chunks) * c.shards[i].chunkBytes
		}
		if found < minFound || size > maxBytes {
			t.Errorf("%d of %d keys in %d bytes, want at least %d in at most %d", found, keys, size, minFound, maxBytes)
		}
	}
	for range 300_000 {
		put(rng.IntN(20_000))
	}
	check(20_000, 19_800, DefaultRecentBytes/5)
	for i := range 150_000 {
		put(i)
	}
	check(150_000, 135_000, DefaultRecentBytes)
}

func TestRecentIndexEqualsAMap(t *testing.T) {
	var x recentIndex
	model, rng := make(map[uint64]uint32), rand.New(rand.NewPCG(1, 2))
	for step := range uint32(50_000) {
		// The tags crowd around the end of the table.
		h := ((1+rng.Uint64N(8))<<16 - 20 + rng.Uint64N(40)) * recentShards
		place, ok := x.get(h)
		if want, has := model[h]; place != want || ok != has || x.used != len(model) {
			t.Fatalf("step %d: %d, %t; want %d, %t", step, place, ok, want, has)
		}
		if ok && rng.IntN(2) == 0 {
			x.remove(h)
			delete(model, h)
		} else {
			x.set(h, step)
			model[h] = step
		}
	}
}

func TestLargeVersionsGrowRecentOnlyIfReadersMissThem(t *testing.T) {
	const keys, least = 15_000, recentShards * minRingChunks * maxChunkBytes
	row := make([]byte, 4*smallEntryBytes)
	for _, c := range []struct {
		// readEvery is the number of puts for each read that precedes one.
		readEvery int64
		grows     bool
	}{{1, true}, {entriesPerMiss / 2, true}, {8 * entriesPerMiss, false}} {
		cache, rng := newRecent(DefaultRecentBytes), rand.New(rand.NewPCG(1, 1))
		cache.fixed = true
		newest := make([]int64, keys)
		for rev := int64(1); rev <= 8*keys; rev++ {
			i := rng.IntN(keys)
			key := fmt.Appendf(nil, "key-%08d", i)
			if rev%c.readEvery == 0 && newest[i] != 0 && !cache.has(key, withValue) {
				cache.offer(recentEntry{key: key, rev: newest[i], row: row}, rev-1, 0)
			}
			cache.put(Place{}, key, rev, 0, row)
			newest[i] = rev
		}
		var size int
		for i := range cache.shards {
			size += len(cache.shards[i].chunks) * cache.shards[i].chunkBytes
		}
		if grown := size > least*3/2; grown != c.grows {
			t.Errorf("with a read for every %d puts, the cache has %d bytes", c.readEvery, size)
		}
	}
}
