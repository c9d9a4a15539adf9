package stats

import "github.com/hawser-kv/hawser/proto/rangepb"

// maxSavedRatio is the most raw bytes per saved byte: a value is compressed only if that saves a fifth.
const maxSavedRatio = 5

// UpperBound returns at least the bytes and the keys that are live in a span, without a read. It counts
// whole buckets with their history, and the largest error of their estimates. ok is false unless all of
// them are measured, without guesses after a crash. Safe for concurrent use.
func (m *Monitor) UpperBound(span rangepb.Span) (bytes, keys int64, ok bool) {
	s := m.sizes
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, b := range overlapping(s.mu.buckets, span.Start, span.End) {
		if b.state != measured || b.guessed > 0 {
			return 0, 0, false
		}
		compressed := min(b.bytes, maxSavedRatio*b.saved)
		bytes += b.bytes + compressed/2 // A compressed value may be counted a third too small.
		keys += b.versions
	}
	return bytes, keys, true
}
