package engine

import (
	"cmp"
	"runtime"

	"github.com/hawser-kv/hawser/internal/capacity"
)

const (
	minAutoCacheBytes = 32 << 20

	maxAutoMemTableBytes = 64 << 20
	minMemTableBytes     = 256 << 10
	cachePerMemTableByte = 6

	// A store is given a memtable in this proportion to its files.
	storePerMemTableByte = 16
	// storePerIndexByte bounds the index blocks of a store's files.
	storePerIndexByte = 256
	// blockBytesPerCore lets each shard of the cache hold a Bloom filter. Pebble makes four shards for
	// each core, and caches no block that exceeds its shard's part.
	blockBytesPerCore = 6 << 20
	// minBlockBytes is the least space for data blocks.
	minBlockBytes = 16 << 20

	// These replace minBlockBytes and DefaultMemTableBytes while a node is idle.
	idleBlockBytes    = 4 << 20
	idleMemTableBytes = 4 << 20
)

// memory is the engine's memory budget. Pebble's limits are fixed when it opens, so they are set
// to the most that a large store may use, and Tend holds the engine below them until it needs more.
type memory struct {
	cache, memTable         int64
	autoCache, autoMemTable bool
	// shardBytes is the space for blocks that the cache's shards need together.
	shardBytes int64
}

func (c Config) machine() capacity.Machine {
	return capacity.Machine{Cores: c.Cores, MemoryBytes: c.MemoryLimit}
}

// memoryFor fills in the sizes that a configuration leaves open.
func memoryFor(c Config) memory {
	m := memory{cache: c.CacheBytes, memTable: c.MemTableBytes}
	if c.MemoryLimit <= 0 {
		m.cache = cmp.Or(m.cache, DefaultCacheBytes)
		m.memTable = cmp.Or(m.memTable, DefaultMemTableBytes)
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
func (m memory) flushAt(storeBytes int64, idle bool) int64 {
	least := int64(DefaultMemTableBytes)
	if idle {
		least = idleMemTableBytes
	}
	size := max(storeBytes/storePerMemTableByte, least)
	if !m.autoMemTable || size >= m.memTable {
		return 0
	}
	return size * 7 / 8 // a memtable is somewhat larger than its WAL
}

// blockFloor returns the space for blocks that a store gets even if no miss reaches the disk. It holds
// the Bloom filters and the indexes, which are too large to be read again for each request.
func (m memory) blockFloor(storeBytes, filterBytes int64, idle bool) int64 {
	metadata := 2*filterBytes + storeBytes/storePerIndexByte // see FiltersExceedCache
	if idle {
		return idleBlockBytes + metadata
	}
	// A store that is smaller than the shards' needs has small filters.
	return max(minBlockBytes+metadata, min(m.shardBytes, 4*storeBytes))
}
