// Package workbudget is a node's budget of time for background work. It says how long a task must rest, and never waits
// itself.
package workbudget

import (
	"sync"
	"sync/atomic"
	"time"
)

// This file is a node's budget of time for background work. A task works for a short slice, charges
// it, and rests for as long as it is told. The package never waits itself. docs/internals/load.md has the rules.

const (
	// usualShare of the time leaves clients two thirds of a core. A process with at most one core would have
	// too little left, so there the engine and awaited work get loneShare of what it may use, or what is idle.
	usualShare, loneShare = 1.0 / 3, 1.0 / 8
	// Deferrable work gets yieldingShare while clients wait or a repair runs, and half of that during both.
	yieldingShare = 1.0 / 4
	// memory is how long it yields after either.
	memory = time.Second
	// These bound one rest, because what took long may have waited for a core or the disk itself.
	maxRest, maxDeferral = 20 * time.Millisecond, 500 * time.Millisecond
)

// CPU is what a Budget needs of the node's monitor. Its methods must not block. A monitor that is never started
// has neither idle cores nor waits.
type CPU interface {
	// IdleCores returns how many cores the process has lately left unused.
	IdleCores() float64
	// CPUContended reports whether its work has lately waited for one.
	CPUContended() bool
}

// Budget divides the time of a node's background tasks. It is safe for concurrent use.
type Budget struct {
	now   func() time.Duration
	cpu   CPU
	cores float64

	// These are when deferrable work stops yielding.
	clientsUntil, repairUntil atomic.Int64

	mu sync.Mutex
	// These are when all the work of each priority is paid for.
	engine, awaited, deferrable time.Duration
}

// New returns the budget of a process that may use so many cores, or a fraction of one. now returns the time
// since a fixed moment.
func New(now func() time.Duration, cpu CPU, cores float64) *Budget {
	return &Budget{now: now, cpu: cpu, cores: cores}
}

// ChargeEngine returns the rest of a flush or an LSM compaction. They run often and for long, so they rest unless
// a quarter of the cores are idle, and more than two.
func (b *Budget) ChargeEngine(worked time.Duration) (rest time.Duration) {
	if b.idleCores() > max(b.cores/4, 2) {
		return 0
	}
	return b.charge(&b.engine, worked, b.steadyShare(), maxRest)
}

// ChargeAwaited returns the rest of work that somebody waits for, such as a snapshot or a check.
func (b *Budget) ChargeAwaited(worked time.Duration) (rest time.Duration) {
	if b.SpareCPU() {
		return 0
	}
	return b.charge(&b.awaited, worked, b.steadyShare(), maxRest)
}

// ChargeDeferrable returns the rest of work that nobody needs soon, such as a move, a backup or a compaction.
func (b *Budget) ChargeDeferrable(worked time.Duration) (rest time.Duration) {
	now := int64(b.now())
	switch clients, repair := now < b.clientsUntil.Load(), now < b.repairUntil.Load(); {
	case clients && repair:
		return b.charge(&b.deferrable, worked, yieldingShare/2, maxDeferral)
	case clients || repair:
		return b.charge(&b.deferrable, worked, yieldingShare, maxDeferral)
	case b.cpu.CPUContended():
		return b.charge(&b.deferrable, worked, usualShare, maxDeferral)
	}
	return 0
}

// SpareCore reports whether deferrable work may take a second core: it needs no rests, and half a core stays idle even then.
// Without that, its own goroutines would be late, and it would rest for them.
func (b *Budget) SpareCore() bool {
	return int64(b.now()) >= max(b.clientsUntil.Load(), b.repairUntil.Load()) && b.idleCores() >= 1.5
}

// ClientWaited records that a request waits for admission.
func (b *Budget) ClientWaited() { b.clientsUntil.Store(int64(b.now() + memory)) }

// Repairing records that the node is restoring a range's redundancy.
func (b *Budget) Repairing() { b.repairUntil.Store(int64(b.now() + memory)) }

// SpareCPU reports whether awaited work needs no rests: a quarter of the cores are idle, and half a core at least.
func (b *Budget) SpareCPU() bool { return b.idleCores() >= max(b.cores, 2)/4 }

func (b *Budget) idleCores() float64 {
	if b.cpu.CPUContended() {
		return 0
	}
	return b.cpu.IdleCores()
}

// steadyShare returns the share of the engine and of awaited work. With at most one core, it grows with what is idle.
func (b *Budget) steadyShare() float64 {
	if b.cores <= 1 {
		return max(loneShare*b.cores, min(b.cpu.IdleCores(), usualShare))
	}
	return usualShare
}

// charge gives one task a share of its time, and all tasks of its priority together that share of all cores.
func (b *Budget) charge(paidAt *time.Duration, worked time.Duration, share float64, longest time.Duration) (rest time.Duration) {
	now, cost := b.now(), float64(worked)/share
	b.mu.Lock()
	defer b.mu.Unlock()
	*paidAt = min(max(*paidAt, now-worked)+time.Duration(cost/max(b.cores, 1)), now+longest)
	return min(max(time.Duration(cost)-worked, *paidAt-now), longest)
}
