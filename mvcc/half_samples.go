package mvcc

import (
	"bytes"
	"errors"

	"go.etcd.io/etcd/api/v3/mvccpb"
)

// A span is sampled in at most maxSegments places. Each sample ends after sampleKeys live keys, sampleBytes
// of them, or sampleRows keys in all.
const maxSegments, sampleKeys, sampleRows, sampleBytes = 32, 8, 12, 256 << 10

// segment is a part of the span. The size of its live keys runs evenly from first to last.
type segment struct {
	start, end  []byte
	keys        int64
	first, last float64
}

// bytesOf returns the size of its first n keys.
func (s *segment) bytesOf(n int64) float64 {
	return float64(n) * (s.first + (s.last-s.first)*float64(n)/float64(2*max(s.keys, 1)))
}

// sampleSegments corrects the engine's sizes, if most bytes are in large values. Those are in blob files, whose
// size the engine spreads evenly over the SSTable that refers to them, and one SSTable may have the whole span.
func (h *half) sampleSegments() error {
	const manyKeys = 4 << 20 // Fewer have too few pages of runs.
	starts := append([][]byte{h.start}, h.s.counts.index.Starts(h.start, h.end, h.keys > manyKeys)...)
	segments := make([]segment, min(len(starts), maxSegments))
	if len(segments) < 2 {
		return nil
	}
	means := make([]float64, len(segments))
	var all, large int
	for i := range segments {
		s := &segments[i]
		if s.start, s.end = starts[i*len(starts)/len(segments)], h.end; i+1 < len(segments) {
			s.end = starts[(i+1)*len(starts)/len(segments)]
		}
		var keys, size int
		err := h.scan(s.start, s.end, ScanOptions{Budget: &Budget{Rows: sampleRows, Bytes: 1 << 40}}, func(kv *mvccpb.KeyValue) bool {
			if keys, size = keys+1, size+len(kv.Key)+len(kv.Value); len(kv.Value) >= LargeRowBytes {
				large += len(kv.Value)
			}
			return keys < sampleKeys && size < sampleBytes
		})
		if err != nil && !errors.Is(err, ErrTooWide) {
			return err
		}
		all, means[i] = all+size, float64(size)/float64(max(keys, 1))
	}
	if 2*large <= all {
		return nil
	}
	return h.scaleSegments(segments, means)
}

// scaleSegments shares out the span's size in the engine by the mean sizes of keys at the segments' starts.
func (h *half) scaleSegments(segments []segment, means []float64) (err error) {
	var sampled float64
	for i := range segments {
		s := &segments[i]
		if s.keys, err = h.s.counts.count(s.start, s.end, latestRevision); err != nil {
			return err
		}
		s.first, s.last = means[i], means[min(i+1, len(means)-1)]
		sampled += s.bytesOf(s.keys)
	}
	stored, err := h.stored(h.start, h.end)
	if err == nil && sampled > 0 {
		h.segments, h.scale = segments, stored/sampled
	}
	return err
}

// disk is about the bytes that [start, end) has in files.
func (h *half) disk(start, end []byte) (float64, error) {
	if h.segments == nil {
		return h.stored(start, end)
	}
	below, startErr := h.sampledBefore(start)
	upTo, endErr := h.sampledBefore(end)
	return h.scale * max(upTo-below, 0), errors.Join(startErr, endErr)
}

// sampledBefore returns the size of the live keys below one, by the samples. nil is the end of the keyspace.
func (h *half) sampledBefore(key []byte) (sum float64, _ error) {
	for _, s := range h.segments {
		if key != nil && bytes.Compare(key, s.start) <= 0 {
			break
		}
		if key != nil && (s.end == nil || bytes.Compare(key, s.end) < 0) {
			n, err := h.s.counts.count(s.start, key, latestRevision)
			return sum + s.bytesOf(n), err
		}
		sum += s.bytesOf(s.keys)
	}
	return sum, nil
}
