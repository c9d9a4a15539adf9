package simulation

import "time"

// idlePeriod separates two bursts of allocation of an idleHeap, and idleLook two looks at it.
const (
	idlePeriod = 2 * time.Second
	idleLook   = 50 * time.Millisecond
)

// idleHeap has a node take itself for idle whatever its clients do, so that it releases its caches
// in the middle of their requests.
type idleHeap struct{ w *world }

// Allocated stands still while no request begins, so that a long rest is not spent on flushes.
func (h idleHeap) Allocated() uint64 { return uint64(h.w.lastRequest/idlePeriod) * (100 << 20) }
func (h idleHeap) SetLoad(uint64)    {}
func (h idleHeap) SetIdle(bool)      {}
func (h idleHeap) Trim()             { h.w.stats.Writes[releasedCaches]++ }

// Its native memory is over its part in every other period.
func (h idleHeap) Native() int64   { return int64(h.w.time.now/idlePeriod%2) * (400 << 20) }
func (h idleHeap) TrimNative()     { h.w.stats.Writes[trimmedMemory]++ }
func (h idleHeap) LimitHeap(int64) {}
