package main

import (
	"slices"
	"sync"
	"time"
)

// durations are sorted.
type durations []time.Duration

func (d durations) percentile(p float64) time.Duration {
	if len(d) == 0 {
		return 0
	}
	return d[min(int(p*float64(len(d))), len(d)-1)]
}

func millis(d time.Duration) float64 { return float64(d.Microseconds()) / 1000 }

// samples gathers durations of many goroutines.
type samples struct {
	mu  sync.Mutex
	all durations
}

func (s *samples) add(d time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.all = append(s.all, d)
}

// take returns what came since the last call.
func (s *samples) take() durations {
	s.mu.Lock()
	all := s.all
	s.all = nil
	s.mu.Unlock()
	slices.Sort(all)
	return all
}
