package diskspace

import (
	"sync"
	"time"
)

const (
	// TrendInterval is the time between two samples of a Trend.
	TrendInterval = time.Minute
	// minTrendWindow leaves each half two cycles of an hourly compaction, and maxTrendWindow a whole day.
	minTrendWindow = 4 * time.Hour
	maxTrendWindow = 48 * time.Hour
)

// Trend estimates how fast a disk fills. It is safe for concurrent use, and its zero value has no samples.
//
// Compactions make free space a sawtooth, to which a fitted line would give a slope. So it compares the earlier half of its
// samples with the later one, once by their lowest and once by their highest values, and takes the smaller change.
// A sawtooth moves neither, and a snapshot or a defragmentation moves only one.
type Trend struct {
	mu      sync.Mutex
	samples []freeSample
}

type freeSample struct {
	at   time.Time
	free float64
}

// Observe takes the free bytes at a time that is later than the last.
func (t *Trend) Observe(now time.Time, free uint64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.samples = append(t.samples, freeSample{now, float64(free)})
	for now.Sub(t.samples[0].at) > maxTrendWindow {
		t.samples = t.samples[1:]
	}
}

// Growth returns by how many bytes a day the free space falls, or nil until there are enough samples.
func (t *Trend) Growth() *int64 {
	t.mu.Lock()
	defer t.mu.Unlock()
	if len(t.samples) < int(minTrendWindow/TrendInterval) {
		return nil
	}
	middle := len(t.samples) / 2
	earlierLow, earlierHigh := extremes(t.samples[:middle])
	laterLow, laterHigh := extremes(t.samples[middle:])
	byLow, byHigh := earlierLow-laterLow, earlierHigh-laterHigh
	fall := max(min(byLow, byHigh), min(max(byLow, byHigh), 0)) // It is 0 if they disagree.
	days := t.samples[len(t.samples)-1].at.Sub(t.samples[0].at).Hours() / 2 / 24
	return new(int64(fall / days))
}

func extremes(samples []freeSample) (low, high float64) {
	low, high = samples[0].free, samples[0].free
	for _, s := range samples {
		low, high = min(low, s.free), max(high, s.free)
	}
	return low, high
}
