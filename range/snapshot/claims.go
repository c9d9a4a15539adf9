package snapshot

import (
	"bytes"
	"fmt"
	"maps"
	"slices"
	"sort"

	"github.com/hawser-kv/hawser/proto/rangepb"
)

// Widen extends a range's reservation to a span. The replicas in sharers may have keys of it.
func (s *Spans) Widen(id uint64, span rangepb.Span, sharers []uint64) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, taken := range []map[uint64]rangepb.Span{s.reserved, s.owned()} {
		for other, has := range taken { // any of them will do
			if other != id && !slices.Contains(sharers, other) && has.Overlaps(span) {
				return fmt.Errorf("%w: range %d has %v, range %d needs %v", ErrOverlap, other, has, id, span)
			}
		}
	}
	s.reserved[id] = span
	return nil
}

// Claims caches the keys that replicas and reservations hold. The zero value is ready for use.
type Claims struct {
	valid        bool
	reservations uint64
	// spans are disjoint and sorted.
	spans []rangepb.Span
}

// Unclaimed reports whether no replica or snapshot holds a key.
func (c *Claims) Unclaimed(key []byte) bool {
	i := sort.Search(len(c.spans), func(i int) bool { return bytes.Compare(c.spans[i].Start, key) > 0 })
	return i == 0 || !c.spans[i-1].Contains(key)
}

// Freeze updates c and calls f. Unclaimed keys stay so until f returns, so f must be brief.
func (s *Spans) Freeze(c *Claims, f func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	// Only a reservation claims new keys.
	if !c.valid || c.reservations != s.reservations {
		all := slices.AppendSeq(slices.Collect(maps.Values(s.reserved)), maps.Values(s.owned())) // in any order: Union sorts
		*c = Claims{valid: true, reservations: s.reservations, spans: rangepb.Union(all)}
	}
	f()
}

// Hull returns the smallest span that covers a and b.
func Hull(a, b rangepb.Span) rangepb.Span {
	if bytes.Compare(b.Start, a.Start) < 0 {
		a.Start = b.Start
	}
	if len(a.End) > 0 && (len(b.End) == 0 || bytes.Compare(b.End, a.End) > 0) {
		a.End = b.End
	}
	return a
}
