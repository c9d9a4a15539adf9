package engine

const (
	// maxAutoCacheBytes, with the caches of mvcc and Go's heap, keeps a node under 1 GiB.
	maxAutoCacheBytes = 256 << 20
	minAutoCacheBytes = 32 << 20
	// limitPerCacheByte leaves most of a memory limit to the heap and the page cache.
	limitPerCacheByte = 4

	maxAutoMemTableBytes = 64 << 20
	minMemTableBytes     = 256 << 10
	cachePerMemTableByte = 6

	// A store is given a memtable and cached blocks in these proportions to its files.
	storePerMemTableByte = 16
	storePerBlockByte    = 2
	// minBlockBytes is what the default cache leaves beside two default memtables.
	minBlockBytes = DefaultCacheBytes - 2*DefaultMemTableBytes

	// These replace storePerBlockByte, minBlockBytes and DefaultMemTableBytes while a node is idle.
	idleStorePerBlockByte = 16
	idleBlockBytes        = 4 << 20
	idleMemTableBytes     = 4 << 20
)

// memory is the engine's memory budget. Pebble's limits are fixed when it opens, so they are set
// to the most that a large store may use, and Tend holds a smaller store below them.
type memory struct {
	cache, memTable         int64
	autoCache, autoMemTable bool
}

// memoryFor fills in the sizes that a configuration leaves open.
func memoryFor(c Config) memory {
	m := memory{cache: c.CacheBytes, memTable: c.MemTableBytes}
	if c.MemoryLimit <= 0 {
		if m.cache == 0 {
			m.cache = DefaultCacheBytes
		}
		if m.memTable == 0 {
			m.memTable = DefaultMemTableBytes
		}
		return m
	}
	if m.autoCache = m.cache == 0; m.autoCache {
		m.cache = min(c.MemoryLimit/limitPerCacheByte, maxAutoCacheBytes) / heapCost
		m.cache = max(m.cache, minAutoCacheBytes+2*m.memTable)
	}
	if m.autoMemTable = m.memTable == 0; m.autoMemTable {
		m.memTable = min(m.cache/cachePerMemTableByte, maxAutoMemTableBytes)
		if !m.autoCache {
			m.memTable = max(m.memTable, min(DefaultMemTableBytes, m.cache/2))
		}
		// A cache too small for any memtable only means that no blocks are cached.
		if m.memTable < minMemTableBytes {
			m.memTable = DefaultMemTableBytes
		}
	}
	return m
}

// CacheIsOnHeap says whether the cache and the memtables are on Go's heap.
const CacheIsOnHeap = heapCost > 1

// CacheBytes returns the most that an engine's cache holds, memtables included.
func CacheBytes(c Config) int64 { return memoryFor(c).cache }

// flushAt returns the size of the WAL at which a store of this size is flushed early, or 0.
func (m memory) flushAt(storeBytes int64) int64 {
	return m.flushAtLeast(storeBytes, DefaultMemTableBytes)
}

// idleFlushAt is flushAt for an idle node.
func (m memory) idleFlushAt(storeBytes int64) int64 {
	return m.flushAtLeast(storeBytes, idleMemTableBytes)
}

func (m memory) flushAtLeast(storeBytes, least int64) int64 {
	size := max(storeBytes/storePerMemTableByte, least)
	if !m.autoMemTable || size >= m.memTable {
		return 0
	}
	return size * 7 / 8 // a memtable is somewhat larger than its WAL
}

// withheld returns the part of the cache that a store of this size does not get. Pebble itself
// withholds the whole size of two memtables, however little of them is used.
func (m memory) withheld(storeBytes int64) int64 {
	if !m.autoCache {
		return 0
	}
	return max(m.cache-2*m.memTable-max(storeBytes/storePerBlockByte, minBlockBytes), 0)
}

// idleWithheld returns the part of the given space for blocks that an idle node does not get.
func (m memory) idleWithheld(storeBytes, space int64) int64 {
	if !m.autoCache {
		return 0
	}
	return max(space-max(storeBytes/idleStorePerBlockByte, idleBlockBytes), 0)
}
