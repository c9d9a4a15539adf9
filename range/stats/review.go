package stats

import "slices"

// garbageShare is the part of a bucket, one in so many, that a compaction must have been able to
// remove, or that must be guessed, before the bucket is scanned again.
const garbageShare = 8

// reviewLocked has the next call of due look at a bucket.
func (s *sizes) reviewLocked(b *bucket) {
	if !b.inReview {
		b.inReview = true
		s.mu.review = append(s.mu.review, b)
	}
}

// due merges small neighbours and lists the buckets that need a scan, the most urgent first.
// compacted are those that may have shrunk. compaction changes whenever garbage was removed.
// It visits the buckets that have changed or were due before, and holds the lock for one at a time.
func (s *sizes) due(compaction uint64) (urgent, compacted []*bucket) {
	if compaction != s.compaction {
		s.compaction = compaction
		s.eachLive(s.wasteful, func(b *bucket) {
			b.inWasteful = false
			s.reviewLocked(b)
		})
		s.wasteful = nil
	}
	s.mu.Lock()
	review := s.mu.review
	s.mu.review = nil
	s.mu.Unlock()

	s.eachLive(review, s.mergeAroundLocked)
	var grown, unknown []*bucket
	s.eachLive(review, func(b *bucket) {
		b.inReview = false
		switch {
		case b.state == divided:
			urgent = append(urgent, b)
		case b.state == unscanned:
			unknown = append(unknown, b)
		case b.state == restored:
			return
		case b.cost() > 2*max(s.target, b.scannedCost) || b.guessed*garbageShare > b.bytes:
			grown = append(grown, b)
		case b.garbage == 0 || b.garbage*b.largest < b.bytes/garbageShare:
			return
		case b.compaction != compaction && s.mayHaveShrunkLocked(b):
			compacted = append(compacted, b)
		default:
			b.compaction = compaction
			if !b.inWasteful {
				b.inWasteful = true
				s.wasteful = append(s.wasteful, b)
			}
			return
		}
		s.reviewLocked(b)
	})
	return slices.Concat(urgent, grown, unknown), compacted
}

// eachLive visits those of the buckets that still exist, each under the lock.
func (s *sizes) eachLive(buckets []*bucket, visit func(*bucket)) {
	for _, b := range buckets {
		s.mu.Lock()
		s.mu.visited++
		if b.segment != nil {
			visit(b)
		}
		s.mu.Unlock()
	}
}

// mayHaveShrunkLocked reports whether a GC threshold in a bucket is above what its last scan found collected.
func (s *sizes) mayHaveShrunkLocked(b *bucket) bool {
	return s.gc.Thresholds().Hides(b.collected, b.start, s.endLocked(find(s.mu.buckets, b.start)))
}

// mergeAroundLocked merges a small bucket with its neighbours, as long as the result is small.
func (s *sizes) mergeAroundLocked(b *bucket) {
	if b.cost() > s.target/2 {
		return
	}
	at := find(s.mu.buckets, b.start)
	for at > 0 && s.maybeMergeLocked(at-1) {
		at--
	}
	for at+1 < len(s.mu.buckets) && s.maybeMergeLocked(at) {
		continue
	}
}

// maybeMergeLocked reports whether the bucket at an index has absorbed the next.
func (s *sizes) maybeMergeLocked(at int) bool {
	left, right := s.mu.buckets[at], s.mu.buckets[at+1]
	if left.segment != right.segment || left.state != measured || right.state != measured || left.cost()+right.cost() > s.target/2 {
		return false
	}
	s.updateLocked(left, func() { left.absorb(&right.contents) })
	s.retireLocked(right)
	s.mu.buckets = slices.Delete(s.mu.buckets, at+1, at+2)
	return true
}

func (c *contents) absorb(other *contents) {
	c.bytes += other.bytes
	c.versions += other.versions
	c.garbage += other.garbage
	c.saved += other.saved
	c.guessed += other.guessed
	c.latest = max(c.latest, other.latest)
	c.largest = max(c.largest, other.largest)
	c.newest = max(c.newest, other.newest)
	c.scannedCost = c.cost()
	c.compaction = min(c.compaction, other.compaction)
	c.collected = min(c.collected, other.collected)
}
