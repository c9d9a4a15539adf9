package meter

import "sync/atomic"

// goroutine is the state of one goroutine. Only that goroutine uses its steps and holds.
type goroutine struct {
	address atomic.Uintptr
	steps   int64
	holds   []hold
}

type hold struct {
	site          *Site
	since, period int64
}

// goroutines is a hash table with linear probing. The runtime reuses the addresses, so it stays sparse.
var goroutines [8191]goroutine

func current() *goroutine {
	address := goroutineAddress()
	for i := range uintptr(len(goroutines)) {
		g := &goroutines[(address+i)%uintptr(len(goroutines))]
		if g.address.Load() == address || g.address.CompareAndSwap(0, address) {
			return g
		}
	}
	panic("meter: too many goroutines")
}

// Locked begins a hold.
//
//go:noinline
func Locked(s *Site) {
	g := current()
	g.holds = append(g.holds, hold{s, g.steps, period.Load()})
}

// Tried begins a hold if a TryLock has succeeded, and returns its result.
func Tried(s *Site, locked bool) bool {
	if locked {
		Locked(s)
	}
	return locked
}

// Unlocked ends the goroutine's latest hold.
func Unlocked() {
	g := current()
	if len(g.holds) == 0 { // another goroutine took the lock
		return
	}
	h := g.holds[len(g.holds)-1]
	g.holds = g.holds[:len(g.holds)-1]
	if h.period == period.Load() {
		h.site.list()
		raise(&h.site.longestHold, g.steps-h.since)
	}
}
