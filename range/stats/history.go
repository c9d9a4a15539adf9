package stats

import (
	"slices"

	"github.com/hawser-kv/hawser/internal/usage"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// maxSavedRatio is the most raw bytes per saved byte: a value is compressed only if that saves a fifth.
const maxSavedRatio = 5

// In implements usage.Buckets. It vouches for no bucket that a snapshot has just outdated.
func (m *Monitor) In(span rangepb.Span) (found []usage.Bucket) {
	s := m.sizes
	s.mu.Lock()
	defer s.mu.Unlock()
	first := find(s.mu.buckets, span.Start)
	for i, b := range overlapping(s.mu.buckets, span.Start, span.End) {
		extent := rangepb.Span{Start: b.start, End: s.endLocked(first + i)}
		one := usage.Bucket{Span: span.Clip(extent)}
		if b.state == measured && span.Covers(extent) && !slices.ContainsFunc(s.mu.replaced, extent.Overlaps) {
			if b.memo == nil {
				b.memo = new(usage.Memo)
			}
			one.Memo, one.Latest, one.Written = b.memo, b.latest, b.written
			one.Bytes, one.Versions, one.Garbage, one.Largest = b.bytes, b.versions, b.garbage, b.largest
			// A compressed value may be counted a third too small, and nothing bounds the guesses after a crash.
			if one.MostBytes = b.bytes + min(b.bytes, maxSavedRatio*b.saved)/2; b.guessed > 0 {
				one.MostBytes = -1
			}
		}
		found = append(found, one)
	}
	return found
}

// lastPendingDeletion returns the highest revision of a pending deletion in [start, end), or 0.
func (s *sizes) lastPendingDeletion(start, end []byte) (revision int64) {
	for _, p := range s.data.PendingIn(start, end) {
		revision = max(revision, p.Revision)
	}
	return revision
}
