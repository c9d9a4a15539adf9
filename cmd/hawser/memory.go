package main

import (
	"runtime"
	"runtime/debug"
	"runtime/metrics"
)

// ballastBytes is memory that is never touched, so the system never provides it, but that
// Go's garbage collector counts as live: it lets the heap grow by as much as is live. A
// server that holds little would collect many times a second under load. And the heap would
// grow to another size with each collection, so pages would go back to the system and come
// again, which costs more than the collections do.
//
// A percentage that follows what is live (debug.SetGCPercent) lets the heap grow as far, but
// not steadily: a get took a tenth more CPU.
const ballastBytes = 24 << 20

// holdBallast returns what releases the ballast. There is none if the environment sets the
// collector (GOGC, GOMEMLIMIT).
func holdBallast(environ []string) (release func()) {
	if setsCollector(environ) {
		return func() {}
	}
	ballast := make([]byte, ballastBytes)
	return func() { runtime.KeepAlive(ballast) }
}

func setsCollector(environ []string) bool {
	return lookupEnv(environ, "GOGC") != "" || lookupEnv(environ, "GOMEMLIMIT") != ""
}

// An idle node collects sooner, and keeps its ballast: a new one would be cleared, and so resident.
const (
	busyGCPercent = 100
	idleGCPercent = 25
)

// processHeap is Go's heap and C's.
type processHeap struct{ environ []string }

func (processHeap) Allocated() uint64 {
	sample := []metrics.Sample{{Name: "/gc/heap/allocs:bytes"}}
	metrics.Read(sample)
	return sample[0].Value.Uint64()
}

func (h processHeap) SetIdle(idle bool) {
	switch {
	case setsCollector(h.environ):
	case idle:
		debug.SetGCPercent(idleGCPercent)
	default:
		debug.SetGCPercent(busyGCPercent)
	}
}

// SetLoad withholds the part of the ballast's headroom that a load does not need.
func (h processHeap) SetLoad(bytesPerSecond uint64) {
	if setsCollector(h.environ) {
		return
	}
	now := []metrics.Sample{{Name: "/gc/heap/live:bytes"}, {Name: "/gc/gogc:percent"}}
	metrics.Read(now)
	if percent := gcPercent(now[0].Value.Uint64(), bytesPerSecond); percent != now[1].Value.Uint64() {
		debug.SetGCPercent(int(percent)) // it stops the world
	}
}

// gcPercent aims at one collection a second. The headroom is at least Go's default without the
// ballast, and at most that with it. live includes the ballast. The result changes in steps of ten,
// so that the heap's size stays steady.
func gcPercent(live, bytesPerSecond uint64) uint64 {
	live = max(live, ballastBytes)
	headroom := max(live-ballastBytes, bytesPerSecond, ballastBytes/3)
	return min((10*headroom+live-1)/live*10, busyGCPercent)
}

func (processHeap) Trim() {
	runtime.GC() // a sync.Pool is empty after two collections
	debug.FreeOSMemory()
	trimMalloc()
}
