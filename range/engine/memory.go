package engine

import (
	"runtime"

	"github.com/hawser-kv/hawser/internal/capacity/machine"
)

const (
	minAutoCacheBytes = 32 << 20

	maxAutoMemTableBytes = 64 << 20
	minMemTableBytes     = 256 << 10
	cachePerMemTableByte = 6

	// A store is given a memtable and cached blocks in these proportions to its files.
	storePerMemTableByte = 16
	storePerBlockByte    = 2
	// Beyond smallBlockBytes, the cached blocks grow by largeStorePerBlockByte.
	smallBlockBytes        = machine.SmallCacheBytes * 2 / 3 / heapCost
	largeStorePerBlockByte = 4
	// blockBytesPerCore lets each shard of the cache hold a Bloom filter. Pebble makes four shards for
	// each core, and caches no block that exceeds its shard's part.
	blockBytesPerCore = 6 << 20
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
	// shardBytes is the space for blocks that the cache's shards need together.
	shardBytes int64
}

func (c Config) machine() machine.Machine {
	return machine.Machine{Cores: c.Cores, MemoryBytes: c.MemoryLimit}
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
		m.cache = c.machine().CacheBytes() / heapCost
		m.cache = max(m.cache, minAutoCacheBytes+2*m.memTable)
		m.shardBytes = shardBytes(m.cache, runtime.GOMAXPROCS(0))
	}
	if m.autoMemTable = m.memTable == 0; m.autoMemTable {
		m.memTable = min(m.cache/cachePerMemTableByte, maxAutoMemTableBytes)
		if m.autoCache {
			m.memTable = min(m.memTable, max(c.machine().MemTableBytes()/heapCost, minAutoCacheBytes/cachePerMemTableByte))
		} else {
			m.memTable = max(m.memTable, min(DefaultMemTableBytes, m.cache/2))
		}
		// A cache too small for any memtable only means that no blocks are cached.
		if m.memTable < minMemTableBytes {
			m.memTable = DefaultMemTableBytes
		}
	}
	return m
}

// shardBytes returns memory.shardBytes. A cache below 16 MiB a core has only four shards.
func shardBytes(cache int64, cores int) int64 {
	if cache < int64(cores)*16<<20 {
		return blockBytesPerCore
	}
	return int64(cores) * blockBytesPerCore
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
	blocks := max(min(storeBytes/storePerBlockByte, smallBlockBytes), storeBytes/largeStorePerBlockByte, min(minBlockBytes, smallBlockBytes))
	// A store that is smaller than the shards' needs has small filters.
	blocks = max(blocks, min(m.shardBytes, 4*storeBytes))
	return max(m.cache-2*m.memTable-blocks, 0)
}

// idleWithheld returns the part of the given space for blocks that an idle node does not get.
func (m memory) idleWithheld(storeBytes, space int64) int64 {
	if !m.autoCache {
		return 0
	}
	return max(space-max(storeBytes/idleStorePerBlockByte, idleBlockBytes), 0)
}
