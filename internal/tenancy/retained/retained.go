// Package retained says how much history a copy of the keyspace has of each tenant (R17).
package retained

import (
	"bytes"
	"iter"
	"maps"
	"slices"

	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// Floors has a floor for every tenant by id and, at 0, one for all other keys. Each includes the
// cluster's compacted revision, and is -1 if nothing is compacted. nil means that only the compacted
// revision counts.
type Floors map[uint64]int64

// At returns the floors of a copy at a revision. floor returns the highest one in [start, end), where an
// empty end is that of the keyspace.
func At(tenants *placementpb.TenantSet, floor func(tenants *placementpb.TenantSet, start, end []byte) int64, compacted, revision int64) Floors {
	f := Floors{0: compacted}
	for id, span := range Spans(tenants, rangepb.Span{}) {
		own := max(compacted, min(floor(tenants, span.Start, span.End), revision))
		if id == 0 {
			own = max(own, f[0])
		}
		f[id] = own
	}
	if len(f) == 1 && f[0] == compacted {
		return nil
	}
	return f
}

// Spans divides a span among the tenants, in key order. The id 0 stands for keys outside them.
func Spans(tenants *placementpb.TenantSet, within rangepb.Span) iter.Seq2[uint64, rangepb.Span] {
	return func(yield func(uint64, rangepb.Span) bool) {
		rest := within
		for _, t := range tenants.Overlapping(within.Start, within.End) {
			if bytes.Compare(rest.Start, t.Prefix) < 0 {
				if !yield(0, rangepb.Span{Start: rest.Start, End: t.Prefix}) {
					return
				}
				rest.Start = t.Prefix
			}
			end := t.End()
			if end == nil || len(rest.End) > 0 && bytes.Compare(end, rest.End) >= 0 {
				yield(t.Id, rest)
				return
			}
			if !yield(t.Id, rangepb.Span{Start: rest.Start, End: end}) {
				return
			}
			rest.Start = end
		}
		yield(0, rest)
	}
}

// Lowest returns the lowest floor. f must not be empty.
func (f Floors) Lowest() int64 { return slices.Min(slices.Collect(maps.Values(f))) }

// Highest returns the revision from which on the copy has all history, which is at least compacted.
func (f Floors) Highest(compacted int64) int64 {
	// In any order: a maximum.
	for _, floor := range f {
		compacted = max(compacted, floor)
	}
	return compacted
}

// Of returns the floor of a key.
func (f Floors) Of(tenants *placementpb.TenantSet, key []byte) int64 {
	if from := tenants.Overlapping(key, nil); len(from) > 0 && bytes.HasPrefix(key, from[0].Prefix) {
		return f[from[0].Id]
	}
	return f[0]
}

// Split cuts pieces where the floor changes, and gives each part its floor.
func (f Floors) Split(tenants *placementpb.TenantSet, pieces []rangepb.Piece) (parts []rangepb.Piece) {
	if f == nil {
		return pieces
	}
	for _, p := range pieces {
		first := len(parts)
		for id, span := range Spans(tenants, p.Span()) {
			floor := max(f[id], 0)
			if n := len(parts); n > first && parts[n-1].Floor == floor {
				parts[n-1].End = span.End
				continue
			}
			p.Start, p.End, p.Floor = span.Start, span.End, floor
			parts = append(parts, p)
		}
	}
	return parts
}
