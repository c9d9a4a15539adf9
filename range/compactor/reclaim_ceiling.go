package compactor

import (
	"runtime/debug"
	"runtime/metrics"
	"time"

	"github.com/hawser-kv/hawser/internal/background"
)

const (
	ceilingInterval = time.Second
	// trimLooks is how many looks separate two trims, which lock the allocator for milliseconds.
	trimLooks = 5
)

// Process is the memory of a process that runs one node.
type Process interface {
	// Native returns the resident bytes outside Go's heap: the engine's cache, what C's allocator
	// keeps, and the program. 0: unknown.
	Native() int64
	// TrimNative returns the allocator's free pages to the system.
	TrimNative()
	// LimitHeap sets the target of Go's collector.
	LimitHeap(bytes int64)
}

// MemoryCeiling keeps a process under its memory limit when native memory outgrows its part, as it does
// through fragmentation or while memtables wait for the disk.
type MemoryCeiling struct {
	// Process is nil if the node shares its process.
	Process Process
	// Limit is that of resident memory, and Heap the part of it that Go's heap normally gets.
	Limit, Heap int64
}

// Start starts the task.
func (c MemoryCeiling) Start(g *background.Group) {
	if c.Process == nil {
		return
	}
	c.Process.LimitHeap(c.Heap)
	current, sinceTrim := c.Heap, trimLooks
	g.Every(ceilingInterval, func(*background.Task) {
		heap := c.heapTarget()
		if sinceTrim++; heap < c.Heap && sinceTrim >= trimLooks {
			c.Process.TrimNative()
			heap, sinceTrim = c.heapTarget(), 0
		}
		if heap != current {
			current = heap
			c.Process.LimitHeap(heap)
		}
	})
}

// heapTarget leaves a tenth of the limit for what grows between two looks. Below half of its part,
// the collector would run all the time and free nothing more.
func (c MemoryCeiling) heapTarget() int64 {
	return min(max(c.Limit-c.Limit/10-c.Process.Native(), c.Heap/2), c.Heap)
}

// HasRoomFor reports whether the process can take so many more bytes. It collects garbage before it says no.
// Process must not be nil.
func (c MemoryCeiling) HasRoomFor(bytes int64) bool {
	if bytes <= c.free() {
		return true
	}
	debug.FreeOSMemory()
	c.Process.TrimNative()
	return bytes <= c.free()
}

// HasSpareHeap reports whether live objects and stacks leave the collector more than its headroom, a quarter of the
// heap. It does not block. A node that shares its process has nothing to spare.
func (c MemoryCeiling) HasSpareHeap() bool {
	if c.Process == nil {
		return false
	}
	samples := []metrics.Sample{{Name: "/gc/heap/live:bytes"}, {Name: "/memory/classes/heap/stacks:bytes"}}
	metrics.Read(samples)
	return int64(samples[0].Value.Uint64()+samples[1].Value.Uint64()) < c.Heap/4*3
}

// free leaves an eighth of the limit for what other requests allocate meanwhile.
func (c MemoryCeiling) free() int64 {
	samples := []metrics.Sample{{Name: "/memory/classes/total:bytes"}, {Name: "/memory/classes/heap/released:bytes"}}
	metrics.Read(samples)
	heap := int64(samples[0].Value.Uint64() - samples[1].Value.Uint64())
	native := c.Process.Native()
	if native == 0 { // unknown, so it counts with all of its part
		return c.Heap - heap
	}
	return c.Limit - c.Limit/8 - heap - native
}
