package capacity

import (
	"math"
)

// This file derives default limits from the cores, memory and file descriptors of a server.
// It measures nothing, and its callers let a flag win over a default. The limits on Go's heap are
// what DivideMemory makes of the memory that the engine's cache leaves.

const (
	mib = 1 << 20
	gib = 1 << 30
)

// Machine is what a server may use. The zero value has the limits of two cores.
type Machine struct {
	Cores int
	// MemoryBytes is 0 or math.MaxInt64 if it is unknown.
	MemoryBytes int64
	// Descriptors is the limit of file descriptors, or 0 if it is unknown.
	Descriptors uint64
}

const (
	smallCores = 2
	// smallMemoryBytes is the most that gets no more than SmallCacheBytes.
	smallMemoryBytes = 2 * gib
	// SmallCacheBytes, with the caches of mvcc and Go's heap, keeps a node under 1 GiB.
	SmallCacheBytes = 256 * mib
	// smallDescriptors gives the engine Pebble's default of 1,000 open files.
	smallDescriptors = 4000
)

// Shared returns the part of m for a server that is embedded in another program, which has named its memory.
func (m Machine) Shared() Machine {
	m.Cores = min(m.Cores, smallCores)
	m.Descriptors = min(m.Descriptors, smallDescriptors)
	return m
}

// CacheBytes is the most that the engine's cache holds, memtables included. Only a large store gets
// all of it. Most of the memory is left to the heap and the page cache.
func (m Machine) CacheBytes() int64 {
	if m.MemoryBytes <= 0 || m.MemoryBytes == math.MaxInt64 {
		return SmallCacheBytes
	}
	return min(m.MemoryBytes/4, SmallCacheBytes) + max(m.MemoryBytes-smallMemoryBytes, 0)/4
}

// MemTableBytes is the largest memtable. It stays small on any machine, because one core replays it
// after a crash. A few cores do not write fast enough to need the larger size.
func (m Machine) MemTableBytes() int64 {
	if m.Cores < 8 {
		return min(m.CacheBytes(), SmallCacheBytes) / 6
	}
	return min(m.CacheBytes()/6, 64*mib)
}

// LSMCompactions is the most that run at once. The engine runs one unless it has a backlog.
func (m Machine) LSMCompactions() int { return min(max(m.Cores/2, 2), 16) }

// OpenFiles is how many SSTables and blob files stay open. Each takes a few KiB, and the most cover
// 4 TiB. Pebble's minimum is 74.
func (m Machine) OpenFiles() int {
	if m.Descriptors == 0 {
		return smallDescriptors / 4
	}
	return int(min(max(m.Descriptors/4, 74), 1<<16))
}

// Prefetchers is the number of writes whose keys are read ahead at once. They mostly wait for the disk.
func (m Machine) Prefetchers() int { return min(max(4*m.Cores, 16), 256) }

// HistoryReaders is the number of reads for watchers that are behind. Each works half of the time.
func (m Machine) HistoryReaders() int {
	readers := min(m.Cores/2, 16)
	if m.MemoryBytes > 0 { // each holds a page of events
		readers = int(min(int64(readers), m.MemoryBytes/(256*mib)))
	}
	return max(readers, 2)
}

// RaftLogBytes is the most that a node with enough disk keeps for absent replicas. Each entry takes four
// bytes of memory, so the smallest entries need a few percent of it.
func (m Machine) RaftLogBytes() int64 {
	if m.MemoryBytes == math.MaxInt64 {
		return smallMemoryBytes
	}
	return max(m.MemoryBytes, smallMemoryBytes)
}

// ScrubPercent is the most of one core that the scrub of a large store gets.
func (m Machine) ScrubPercent() int { return min(10*max(m.Cores, smallCores), 80) }
