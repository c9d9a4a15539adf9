package replica

import (
	"slices"
	"sync"
)

const (
	// minWaveRanges is how many ranges may have writes in flight before others wait for a wave.
	minWaveRanges = 8
	// A wave ends when one range is left, or one in stragglerShare.
	stragglerShare = 8
	// maxWaveTicks ends a wave that has lasted for a whole tick.
	maxWaveTicks = 2
)

// Waves makes the busy leaders of a node evaluate their writes at the same time. Their entries
// then share grants, messages and fsyncs, and each entry has more writes. A leader that has to
// wait joins the next wave, which starts when most of the current one has been answered. Safe for
// concurrent use.
type Waves struct {
	// wake has a replica flushed.
	wake func(rangeID uint64)

	mu sync.Mutex
	// current numbers the wave in progress. It began with size ranges, of which left are unanswered.
	current    uint64
	size, left int
	ticks      int
	// next are the ranges that wait, in the order of arrival.
	next []uint64
}

// NewWaves returns the waves of a node. wake must not block or call Waves.
func NewWaves(wake func(rangeID uint64)) *Waves { return &Waves{wake: wake, current: 1} }

// Tick passes one heartbeat interval.
func (w *Waves) Tick() {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.ticks++; w.ticks >= maxWaveTicks {
		w.startLocked()
	}
}

func (w *Waves) startLocked() {
	w.current++
	w.size, w.left, w.ticks = len(w.next), len(w.next), 0
	for _, id := range w.next {
		w.wake(id)
	}
	w.next = w.next[:0]
}

// waveSeat is one leader's place in the waves. The zero value never waits.
type waveSeat struct {
	waves   *Waves
	rangeID uint64
	// wave is the one that the leader has joined or waits for, or 0. It is answered with its
	// proposal number last, which is 0 until the leader has proposed.
	wave, last uint64
}

// admits reports whether the leader may evaluate now. Otherwise it is woken for the next wave.
func (s *waveSeat) admits() bool {
	w := s.waves
	if w == nil {
		return true
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	light := w.left < minWaveRanges && len(w.next) == 0
	switch {
	case s.wave > w.current:
		return false
	case s.wave != 0:
		// A straggler of an earlier wave runs by itself, so that it never holds another one.
		return s.last == 0 || s.wave < w.current || light
	case light:
		s.wave = w.current
		w.left++
		w.size = max(w.size, w.left)
		return true
	}
	s.wave = w.current + 1
	w.next = append(w.next, s.rangeID)
	return false
}

// proposed takes the number of the leader's newest proposal.
func (s *waveSeat) proposed(seq uint64) {
	if s.wave != 0 && s.last == 0 {
		s.last = seq
	}
}

// leave ends the leader's part in its wave. One that waits for the next wave stays, unless it
// leaves for good.
func (s *waveSeat) leave(forGood bool) {
	if s.wave == 0 {
		return
	}
	w := s.waves
	w.mu.Lock()
	defer w.mu.Unlock()
	switch {
	case s.wave > w.current && !forGood:
		s.last = 0
		return
	case s.wave > w.current:
		w.next = slices.DeleteFunc(w.next, func(id uint64) bool { return id == s.rangeID })
	case s.wave == w.current:
		if w.left--; w.left == 0 || len(w.next) > 0 && w.left <= max(w.size/stragglerShare, 1) {
			w.startLocked()
		}
	}
	s.wave, s.last = 0, 0
}
