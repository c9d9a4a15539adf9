package tenancy

import (
	"bytes"
	"iter"

	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// RetainedFloors has a floor for every tenant by id and, at 0, one for all other keys. Each includes the
// cluster's compacted revision, and is -1 if nothing is compacted. nil means that only the compacted
// revision counts.
type RetainedFloors map[uint64]int64

// RetainedSpans divides a span among the tenants, in key order. The id 0 stands for keys outside them.
func RetainedSpans(tenants *placementpb.TenantSet, within rangepb.Span) iter.Seq2[uint64, rangepb.Span] {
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

// Highest returns the revision from which on the copy has all history, which is at least compacted.
func (f RetainedFloors) Highest(compacted int64) int64 {
	// In any order: a maximum.
	for _, floor := range f {
		compacted = max(compacted, floor)
	}
	return compacted
}
