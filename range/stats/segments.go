package stats

import (
	"bytes"
	"slices"

	"github.com/hawser-kv/hawser/internal/invariants"
)

// segment is the buckets from one boundary of a range, a tenant or a quota to the next.
type segment struct {
	start, end []byte
	// foreign is set if it belongs to no local replica.
	foreign bool
	totals
}

// totals are running sums over buckets.
type totals struct{ bytes, saved, unmeasured int64 }

// count adds a bucket with the sign 1, and takes it away with -1.
func (t *totals) count(b *bucket, sign int64) {
	t.bytes += sign * b.bytes
	t.saved += sign * b.saved
	if b.state != measured {
		t.unmeasured += sign
	}
}

// pin makes segments begin at the boundaries, which are sorted, distinct and begin with the empty
// key. foreign has an element for each. It visits only the buckets of segments that change.
func (s *sizes) pin(boundaries [][]byte, foreign []bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	old := s.mu.segments
	s.mu.segments = make([]*segment, len(boundaries))
	for i, start := range boundaries {
		var end []byte
		if i+1 < len(boundaries) {
			end = boundaries[i+1]
		}
		for len(old) > 1 && bytes.Compare(old[0].start, start) < 0 {
			old = old[1:]
		}
		g := old[0]
		if !bytes.Equal(g.start, start) || !bytes.Equal(g.end, end) || g.foreign != foreign[i] {
			g = &segment{start: start, end: end, foreign: foreign[i]}
			s.adoptLocked(g)
		}
		s.mu.segments[i] = g
	}
}

// adoptLocked moves buckets to a new segment, at whose start one begins.
func (s *sizes) adoptLocked(g *segment) {
	if g.end != nil {
		s.divideLocked(g.end)
	}
	buckets := overlapping(s.mu.buckets, g.start, g.end)
	for i, b := range buckets {
		if b.segment.foreign != g.foreign {
			s.markUnsavedLocked(b)
		}
		if i > 0 && bytes.Equal(b.start, b.segment.start) {
			s.reviewLocked(b) // it may now merge with its neighbour
		}
		b.segment = g
		g.count(b, 1)
	}
	s.mu.visited += len(buckets)
}

// divideLocked makes a bucket begin at key. The caller replaces the segment of both halves.
func (s *sizes) divideLocked(key []byte) {
	at := find(s.mu.buckets, key)
	left := s.mu.buckets[at]
	if bytes.Equal(left.start, key) {
		return
	}
	left.bytes /= 2
	left.versions /= 2
	left.saved /= 2
	left.newest, left.memo = 0, nil
	left.state = min(left.state, divided)
	right := &bucket{start: key, segment: left.segment, contents: left.contents}
	s.mu.buckets = slices.Insert(s.mu.buckets, at+1, right)
	s.changedLocked(left)
	s.changedLocked(right)
}

// extent is the size of some keys, which counts only if they are all measured.
type extent struct {
	bytes    int64
	measured bool
}

// measure sets the size of each replica from its segments.
func (s *sizes) measure(replicas []*replica) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if invariants.Enabled {
		s.verifyTotalsLocked()
	}
	for _, r := range replicas {
		r.size = extent{measured: true}
		for _, g := range s.mu.segments[r.from:r.to] {
			r.size = extent{r.size.bytes + g.bytes, r.size.measured && g.unmeasured == 0}
		}
	}
}

func (s *sizes) verifyTotalsLocked() {
	for _, g := range s.mu.segments {
		var plain totals
		for _, b := range overlapping(s.mu.buckets, g.start, g.end) {
			plain.count(b, 1)
		}
		if plain != g.totals {
			invariants.Failf("the buckets from %q sum to %+v, not %+v", g.start, plain, g.totals)
		}
	}
}
