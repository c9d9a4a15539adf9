package rangepb

import (
	"bytes"
	"fmt"
	"slices"
)

// Span is the keys from Start up to End, which is not in it. An End without bytes, nil or
// not, is the end of the keyspace; an End at or below Start makes the span empty. The zero
// value is the whole keyspace.
type Span struct{ Start, End []byte }

// SpanOf returns the keys that etcd's key and range_end name: one key without a range_end, and all
// from the key on for "\x00" (etcd/R1).
func SpanOf(key, rangeEnd []byte) Span {
	switch string(rangeEnd) {
	case "":
		return Span{Start: key, End: slices.Concat(key, []byte{0})}
	case "\x00":
		return Span{Start: key}
	}
	return Span{Start: key, End: rangeEnd}
}

// PrefixSpan returns the keys that have a prefix. Its End is nil if no key follows them.
func PrefixSpan(prefix []byte) Span {
	for i := len(prefix) - 1; i >= 0; i-- {
		if prefix[i] < 0xff {
			return Span{Start: prefix, End: append(prefix[:i:i], prefix[i]+1)}
		}
	}
	return Span{Start: prefix}
}

// Span returns the keys of the range. Its End is nil for the end of the keyspace, as mvcc
// has it.
func (d *RangeDescriptor) Span() Span {
	if len(d.End) == 0 {
		return Span{Start: d.Start}
	}
	return Span{Start: d.Start, End: d.End}
}

// Span returns the keys of the piece.
func (p *Piece) Span() Span { return Span{Start: p.Start, End: p.End} }

// IsEmpty reports whether no key is in the span.
func (s Span) IsEmpty() bool { return len(s.End) != 0 && bytes.Compare(s.Start, s.End) >= 0 }

// Equal reports whether two spans have the same bounds.
func (s Span) Equal(other Span) bool {
	return bytes.Equal(s.Start, other.Start) && bytes.Equal(s.End, other.End)
}

// endsAfter reports whether the key lies before the end of the span.
func (s Span) endsAfter(key []byte) bool {
	return len(s.End) == 0 || bytes.Compare(key, s.End) < 0
}

// Contains reports whether the key is in the span.
func (s Span) Contains(key []byte) bool {
	return bytes.Compare(s.Start, key) <= 0 && s.endsAfter(key)
}

// Covers reports whether other begins and ends within the span. An empty other that
// does not is not covered.
func (s Span) Covers(other Span) bool {
	return bytes.Compare(s.Start, other.Start) <= 0 && s.holdsEndOf(other)
}

// holdsEndOf reports whether other ends at or before the end of the span.
func (s Span) holdsEndOf(other Span) bool {
	return len(s.End) == 0 || len(other.End) != 0 && bytes.Compare(other.End, s.End) <= 0
}

// Overlaps reports whether a key is in both spans, neither of which is empty.
func (s Span) Overlaps(other Span) bool {
	return s.endsAfter(other.Start) && other.endsAfter(s.Start)
}

// Meets reports whether next begins where the span ends.
func (s Span) Meets(next Span) bool { return len(s.End) != 0 && bytes.Equal(s.End, next.Start) }

// Clip returns the part of other that lies in the span, empty if there is none.
func (s Span) Clip(other Span) Span {
	if bytes.Compare(other.Start, s.Start) < 0 {
		other.Start = s.Start
	}
	if !s.holdsEndOf(other) {
		other.End = s.End
	}
	return other
}

// Union returns the same keys as spans that ascend and do not meet. It reuses the slice.
func Union(spans []Span) []Span {
	slices.SortFunc(spans, func(a, b Span) int { return bytes.Compare(a.Start, b.Start) })
	joined := spans[:0]
	for _, s := range spans {
		switch last := len(joined) - 1; {
		case last < 0 || !joined[last].endsAfter(s.Start) && !joined[last].Meets(s):
			joined = append(joined, s)
		case !joined[last].holdsEndOf(s):
			joined[last].End = s.End
		}
	}
	return joined
}

// Tiles reports whether the parts, in this order, cover the span without gap or overlap,
// and none is empty.
func (s Span) Tiles(parts ...Span) bool {
	n := len(parts)
	if n == 0 || !bytes.Equal(parts[0].Start, s.Start) || !bytes.Equal(parts[n-1].End, s.End) {
		return false
	}
	for i, p := range parts {
		if p.IsEmpty() || i > 0 && !parts[i-1].Meets(p) {
			return false
		}
	}
	return true
}

// String prints the span as ["a", "b"), and as ["a", end) if it goes to the end of the
// keyspace.
func (s Span) String() string {
	if len(s.End) == 0 {
		return fmt.Sprintf("[%q, end)", s.Start)
	}
	return fmt.Sprintf("[%q, %q)", s.Start, s.End)
}
