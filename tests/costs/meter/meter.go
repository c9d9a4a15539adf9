// Package meter counts the work of a build that tests/costs/instrument has rewritten. Its unit is the
// step: one iteration of a loop, or one call of a function literal, in the product's code.
package meter

import (
	"runtime"
	"runtime/metrics"
	"sync"
	"sync/atomic"
)

// Site is a loop, a function literal or the acquisition of a lock.
type Site struct {
	Name string

	steps, longestHold atomic.Int64
	listed             atomic.Bool
}

// Reading is the work between Reset and Read.
type Reading struct {
	Total int64
	// Steps and Holds are by the name of the site. A hold is the most steps that one goroutine has made
	// between taking a lock there and releasing it.
	Steps, Holds map[string]int64
	// PeakBytes is how far the live heap was above its final size.
	PeakBytes int64
}

// The heap is sampled after firstSample steps, and whenever their number has doubled.
const firstSample = 1 << 13

var (
	total, peakHeap atomic.Int64
	// period counts the calls of Reset.
	period atomic.Int64

	mu    sync.Mutex
	sites []*Site
)

func (s *Site) list() {
	if !s.listed.Load() && !s.listed.Swap(true) {
		mu.Lock()
		defer mu.Unlock()
		sites = append(sites, s)
	}
}

// Step counts one step.
//
//go:noinline
func Step(s *Site) {
	s.list()
	s.steps.Add(1)
	current().steps++
	if n := total.Add(1); n >= firstSample && n&(n-1) == 0 {
		raise(&peakHeap, liveHeap())
	}
}

// Total returns the steps since Reset.
func Total() int64 { return total.Load() }

// Reset begins a measurement.
func Reset() {
	mu.Lock()
	defer mu.Unlock()
	for _, s := range sites {
		s.steps.Store(0)
		s.longestHold.Store(0)
	}
	period.Add(1)
	total.Store(0)
	peakHeap.Store(0)
}

// Read ends a measurement.
func Read() Reading {
	r := Reading{Total: Total(), Steps: map[string]int64{}, Holds: map[string]int64{}}
	mu.Lock()
	for _, s := range sites {
		if n := s.steps.Load(); n > 0 {
			r.Steps[s.Name] += n
		}
		if n := s.longestHold.Load(); n > 0 {
			r.Holds[s.Name] = max(r.Holds[s.Name], n)
		}
	}
	mu.Unlock()
	if peak := peakHeap.Load(); peak > 0 {
		r.PeakBytes = max(peak-liveHeap(), 0)
	}
	return r
}

func liveHeap() int64 {
	runtime.GC()
	sample := []metrics.Sample{{Name: "/gc/heap/live:bytes"}}
	metrics.Read(sample)
	return int64(sample[0].Value.Uint64())
}

func raise(v *atomic.Int64, to int64) {
	for old := v.Load(); old < to && !v.CompareAndSwap(old, to); {
		old = v.Load()
	}
}
