package load

import (
	"fmt"
	"testing"
	"time"
)

func TestDiskIsBusyOnlyWithAQueue(t *testing.T) {
	const ms = time.Millisecond
	for _, c := range []struct {
		name string
		// The disk's first sync takes 1 ms, and the others follow each other.
		took      func(i int) time.Duration
		bytes     uint64
		saturated bool
	}{
		{"short of bandwidth", func(int) time.Duration { return 100 * ms }, 1 << 20, true},
		{"distant", func(int) time.Duration { return 100 * ms }, 100, false},
		{"jittery", func(i int) time.Duration { return time.Duration(1+i%8) * ms }, 1 << 20, false},
		{"slow and uneven", func(i int) time.Duration { return time.Duration(2+i*37%58) * ms }, 100, false},
		{"stalled once", func(i int) time.Duration { return ms + time.Duration(1-min(i, 1))*9*time.Second }, 1 << 20, false},
	} {
		var q SyncQueue
		var g Gauge
		var written uint64
		q.Synced(0, ms)
		i, end := 0, c.took(0)
		for tick := time.Second; tick <= 11*time.Second; tick += time.Second {
			for ; end <= tick; end += c.took(i) {
				q.Synced(end, c.took(i))
				written += c.bytes
				i++
			}
			g.Record(Shares{Disk: q.Take(written).Seconds()}, nil)
			written = 0
		}
		if peak := PeakOf(g.Utilization()); c.saturated && (peak.Percent < Saturated || peak.Resource != Disk) || !c.saturated && peak.Percent >= Busy {
			t.Errorf("%s: %v", c.name, peak)
		}
	}
}

func TestSamplesAreBoundedAndUniform(t *testing.T) {
	var s Sampler
	s.Observe(1, []byte("early"), 1)
	if got := s.Take(1); len(got) > 0 {
		t.Fatalf("sampled before it began: %v", got)
	}
	for i := range 100_000 {
		s.Observe(1, fmt.Appendf(nil, "%05d", i), 1)
	}
	samples, low := s.Take(1), 0
	for _, sample := range samples {
		if sample.Key[0] < '5' {
			low++
		}
	}
	if len(samples) != maxSamples || low < maxSamples/3 || low > 2*maxSamples/3 {
		t.Errorf("%d samples, %d of the first half", len(samples), low)
	}
	if s.Stop(1); s.Active() {
		t.Error("active without a range")
	}
}
