package compactor

import (
	"cmp"
	"context"
	"time"

	"github.com/hawser-kv/hawser/internal/background"
)

// Load is measured in bytes allocated. Every kind of request allocates, and unlike CPU time the
// amount does not depend on the machine.
const (
	lookInterval = time.Second
	// A node is idle if it allocated at most idleBytes during the last windowLooks, which allows
	// for lease renewals and probes. It is busy again above busyBytes, or above burstBytes in one look.
	windowLooks = 10
	idleBytes   = 20 << 20
	busyBytes   = 2 * idleBytes
	burstBytes  = idleBytes / 2
	// pauseLooks separate two releases, so that a load with pauses mostly keeps its caches.
	pauseLooks = 60
	// A release needs minWorkBytes since the last one, or againWorkBytes if the node stayed idle.
	minWorkBytes   = 32 << 20
	againWorkBytes = 1 << 30
	// flushTimeout bounds the wait for a flush that cannot finish, as on a full disk.
	flushTimeout = 10 * time.Second
)

// Heap is the allocators of the process.
type Heap interface {
	// Allocated returns the bytes allocated since the start.
	Allocated() uint64
	// SetIdle says whether the garbage collector should save memory instead of CPU.
	SetIdle(bool)
	// SetLoad takes the bytes that are allocated per second while the node is not idle.
	SetLoad(uint64)
	// Trim returns free memory to the system.
	Trim()
}

// Caches is the part of engine.Engine that holds memory.
type Caches interface {
	SetIdle(bool)
	ReleaseMemTables(context.Context) error
}

// Idle returns the memory that a load has left behind, once the load is light.
type Idle struct {
	Heap   Heap
	Engine Caches
	// ReleaseVersions empties the recent-version cache.
	ReleaseVersions func()
	// LowDisk reports whether the node's disk is below the reserve.
	LowDisk func() bool
	// Interval separates two looks at the load. 0: one second.
	Interval time.Duration
}

// Start starts the task.
func (i Idle) Start(g *background.Group) {
	interval := cmp.Or(i.Interval, lookInterval)
	g.Go(func(t *background.Task) {
		defer i.setIdle(false)
		var policy idleness
		i.Heap.SetLoad(0)
		for last := i.Heap.Allocated(); t.Sleep(t.OnGrid(interval)); {
			now := i.Heap.Allocated()
			switch policy.look(now - last) {
			case becameBusy:
				i.setIdle(false)
			case releaseDue:
				i.release(g, t, interval)
				now = i.Heap.Allocated() // a release is not load
			}
			if last = now; !policy.idle {
				i.Heap.SetLoad(policy.rate)
			}
		}
	})
}

func (i Idle) setIdle(idle bool) {
	i.Heap.SetIdle(idle)
	i.Engine.SetIdle(idle)
}

func (i Idle) release(g *background.Group, t *background.Task, interval time.Duration) {
	// Memtables come first: malloc would make the new ones of evicted blocks, and clear them.
	if !i.LowDisk() {
		ctx, cancel := context.WithCancel(t.Context())
		stop := g.After(flushTimeout, cancel)
		_ = i.Engine.ReleaseMemTables(ctx) // the engine reports failed flushes itself
		stop()
		cancel()
	}
	i.ReleaseVersions()
	i.setIdle(true)
	if t.Sleep(interval) { // the engine evicts blocks meanwhile
		i.Heap.Trim()
	}
}

type loadChange int

const (
	unchanged loadChange = iota
	becameBusy
	releaseDue
)

// idleness decides when a node is idle.
type idleness struct {
	idle   bool
	window [windowLooks]uint64
	looks  int
	// rate is the mean of the window, or a part of the last look after a steep rise.
	rate uint64
	// work is what was allocated since the last release, and pause the looks until the next.
	work  uint64
	pause int
}

// look takes the bytes allocated since the last look.
func (p *idleness) look(allocated uint64) loadChange {
	p.window[p.looks%windowLooks] = allocated
	p.looks++
	p.work += allocated
	p.pause = max(p.pause-1, 0)
	var load uint64
	for _, bytes := range p.window {
		load += bytes
	}
	p.rate = max(load/windowLooks, allocated/3)
	switch {
	case p.idle && (load > busyBytes || allocated > burstBytes):
		p.idle = false
		return becameBusy
	case load > idleBytes || p.pause > 0 || p.work < minWorkBytes || p.idle && p.work < againWorkBytes:
		return unchanged
	}
	p.idle, p.work, p.pause = true, 0, pauseLooks
	return releaseDue
}
