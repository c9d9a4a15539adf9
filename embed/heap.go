package embed

import "runtime/metrics"

// sharedHeap lets a node empty its own caches when the process is idle. The garbage collector and
// the allocator belong to the program.
type sharedHeap struct{}

func (sharedHeap) Allocated() uint64 {
	sample := []metrics.Sample{{Name: "/gc/heap/allocs:bytes"}}
	metrics.Read(sample)
	return sample[0].Value.Uint64()
}

func (sharedHeap) SetIdle(bool)   {}
func (sharedHeap) SetLoad(uint64) {}
func (sharedHeap) Trim()          {}
