package admission

import "time"

const (
	// A round lasts at least minRound, twice the latency and roundSamples answers.
	minRound     = 25 * time.Millisecond
	roundSamples = 4
	// A baseline is replaced after baselineAge and baselineSamples answers under light load.
	baselineAge     = 3 * time.Second
	baselineSamples = 8
	// cautiousRounds is how many times a window grows slowly after it has shrunk.
	cautiousRounds = 8
	// probeInterval is how often a window that is in use returns to its minimum for one answer.
	probeInterval = 10 * time.Second
)

// window is the cost that a lane may have in flight. It grows while it holds requests back and some
// of them are answered almost as fast as under light load. It shrinks when none is, because they
// then wait in a queue further on, where no fairness applies.
type window struct {
	limit, lowest, highest int64
	// slack is the standing delay that the window may cause. It is 0 for a fixed window.
	slack     time.Duration
	baselines [classCount]baseline
	cautious  int

	// The current round: when it began, its answers, and whether one was fast and a request waited.
	began         time.Duration
	samples       int
	fast, limited bool

	// probed is when the load was last light. Without probes, nodes would take each other's queues
	// for the baseline and keep adding to them.
	probed  time.Duration
	probing bool
}

// baseline is the lowest latency of a class under light load.
type baseline struct {
	known   bool
	latency time.Duration
	// next is the lowest of the samples since.
	next    time.Duration
	samples int
	since   time.Duration
}

func (b *baseline) observe(now, latency time.Duration, light bool) {
	if b.known || !light {
		b.latency = min(b.latency, latency)
	} else {
		b.known, b.latency = true, latency
	}
	if !light {
		return
	}
	if b.samples == 0 {
		b.next, b.since = latency, now
	}
	b.next = min(b.next, latency)
	if b.samples++; b.samples >= baselineSamples && now-b.since >= baselineAge {
		b.latency, b.samples = b.next, 0
	}
}

// current returns the limit that applies now.
func (w *window) current() int64 {
	if w.probing {
		return w.lowest
	}
	return w.limit
}

// observe takes the answer to a request. light says that it was admitted within the lowest limit.
func (w *window) observe(now, admitted time.Duration, c class, light, mayGrow bool) {
	latency, b := now-admitted, &w.baselines[c]
	b.observe(now, latency, light)
	if light && w.probing {
		w.beginRound(now)
	}
	if light {
		w.probed, w.probing = now, false
	}
	if w.probing || admitted < w.began {
		return
	}
	w.samples++
	w.fast = w.fast || b.known && latency <= b.latency+w.slack
	if w.samples < roundSamples || now-w.began < max(minRound, 2*latency) {
		return
	}
	switch {
	case !w.fast:
		w.limit, w.cautious = max(w.limit*2/3, w.lowest), cautiousRounds
	case w.limited && mayGrow && w.cautious > 0:
		w.limit, w.cautious = min(w.limit*9/8, w.highest), w.cautious-1
	case w.limited && mayGrow:
		w.limit = min(w.limit*3/2, w.highest)
	}
	w.probing = now-w.probed >= probeInterval
	w.beginRound(now)
}

func (w *window) beginRound(now time.Duration) {
	w.began, w.samples, w.fast, w.limited = now, 0, false, false
}
