package stats

import (
	"bytes"
	"slices"

	"github.com/hawser-kv/hawser/internal/capacity/load"
	"github.com/hawser-kv/hawser/internal/usage"
)

const (
	// trimSamples are enough to tell cold keys from chance.
	trimSamples = 64
	// A stretch of keys is cold if its share of a range's bytes exceeds coldFactor times its share of the work by coldShare.
	coldFactor, coldShare = 3, 0.25
)

// trimming gathers the samples for an order to trim a range, until a tick.
type trimming struct {
	samples []load.Sample
	until   int
}

// coldEdge returns a boundary between the coldest stretch of a range and its other keys, or nil if the work is
// spread over them. The buckets tile the range. Of two edges it takes the one that has more work beyond it.
func coldEdge(buckets []usage.Bucket, samples []load.Sample) []byte {
	var total int64
	for _, b := range buckets {
		total += b.Bytes
	}
	work, allWork := make([]float64, len(buckets)), workOf(samples)
	for _, s := range samples {
		at, found := slices.BinarySearchFunc(buckets, s.Key, func(b usage.Bucket, key []byte) int { return bytes.Compare(b.Span.Start, key) })
		if !found {
			at = max(at-1, 0)
		}
		work[at] += s.Work
	}
	// The coldest stretch is the run of buckets with the largest sum.
	first, end, best := 0, 0, coldShare
	runStart, run := 0, 0.0
	for i, b := range buckets {
		if run < 0 {
			runStart, run = i, 0
		}
		run += float64(b.Bytes)/float64(max(total, 1)) - coldFactor*work[i]/allWork
		if run >= best {
			first, end, best = runStart, i+1, run
		}
	}
	beyond := 0.0 // the work after the stretch, less that before it
	for i, w := range work {
		if i < first {
			beyond -= w
		} else if i >= end {
			beyond += w
		}
	}
	switch {
	case end-first == 0 || end-first == len(buckets):
		return nil
	case first == 0 || end < len(buckets) && beyond > 0:
		return buckets[end].Span.Start
	}
	return buckets[first].Span.Start
}

// trimForOrder has the cold keys of a range cut off, once enough requests have been sampled.
func (m *Monitor) trimForOrder(r *replica) {
	if r.split.trim == nil {
		r.split.trim = &trimming{}
		m.Sampler.Take(r.desc.RangeId)
	}
	r.split.trim.until = m.ticks + orderTicks
}

// advanceTrim runs a tick of an order to trim a range. The split waits for a move, whose copy it would waste.
func (m *Monitor) advanceTrim(r *replica) {
	t := r.split.trim
	t.samples = append(t.samples, m.Sampler.Take(r.desc.RangeId)...)
	incoming, _ := r.desc.Move()
	givenUp := m.ticks >= t.until || incoming != nil
	if !givenUp && len(t.samples) < trimSamples {
		return
	}
	m.endProbe(r)
	if givenUp {
		return
	}
	buckets := m.In(r.desc.Span())
	for i := range buckets {
		if buckets[i].Memo == nil { // Its size is not known now.
			buckets[i].Bytes = m.sizes.target
		}
	}
	if key := coldEdge(buckets, t.samples); key != nil {
		m.requestSplit(r, key)
	} else {
		r.split.evenUntil = m.ticks + verdictTicks
	}
}
