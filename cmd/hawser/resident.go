package main

import (
	"fmt"
	"os"
	"runtime/debug"
	"runtime/metrics"
)

// processMemory is the memory of this process, as compactor.MemoryCeiling needs it.
type processMemory struct{}

func (processMemory) Native() int64 {
	var size, resident int64
	statm, _ := os.ReadFile("/proc/self/statm") // only Linux has it
	if _, err := fmt.Sscan(string(statm), &size, &resident); err != nil {
		return 0
	}
	heap := []metrics.Sample{{Name: "/memory/classes/total:bytes"}, {Name: "/memory/classes/heap/released:bytes"}}
	metrics.Read(heap)
	return max(resident*int64(os.Getpagesize())-int64(heap[0].Value.Uint64()-heap[1].Value.Uint64()), 0)
}

func (processMemory) TrimNative() { trimMalloc() }

// LimitHeap leaves GOMEMLIMIT in force.
func (processMemory) LimitHeap(bytes int64) {
	if os.Getenv("GOMEMLIMIT") == "" {
		debug.SetMemoryLimit(bytes)
	}
}
