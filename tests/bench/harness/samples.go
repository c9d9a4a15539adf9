package harness

import (
	"fmt"
	"slices"
	"sync"
	"time"
)

// Latencies are sorted.
type Latencies []time.Duration

// Sorted sorts durations in place.
func Sorted(all []time.Duration) Latencies {
	slices.Sort(all)
	return all
}

// Percentile takes p from 0 to 1. It returns 0 if there are no latencies.
func (l Latencies) Percentile(p float64) time.Duration {
	if len(l) == 0 {
		return 0
	}
	return l[min(int(p*float64(len(l))), len(l)-1)]
}

// Millis is Percentile in milliseconds.
func (l Latencies) Millis(p float64) float64 { return float64(l.Percentile(p).Microseconds()) / 1000 }

// Summary names the median, the p99 and the maximum.
func (l Latencies) Summary() string {
	at := func(p float64) time.Duration { return l.Percentile(p).Round(10 * time.Microsecond) }
	return fmt.Sprintf("p50 %s, p99 %s, max %s", at(0.5), at(0.99), at(1))
}

// Samples gathers the latencies of many goroutines.
type Samples struct {
	mu  sync.Mutex
	all []time.Duration
}

// Add records a latency.
func (s *Samples) Add(d time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.all = append(s.all, d)
}

// Take returns what was added since the last call.
func (s *Samples) Take() Latencies {
	s.mu.Lock()
	all := s.all
	s.all = nil
	s.mu.Unlock()
	return Sorted(all)
}

// Median returns the median of one or more values.
func Median(values []float64) float64 {
	sorted := slices.Sorted(slices.Values(values))
	return (sorted[(len(sorted)-1)/2] + sorted[len(sorted)/2]) / 2
}
