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

// RetainedSpans divides the keyspace among the tenants, in key order. The id 0 stands for keys outside them.
func RetainedSpans(tenants *placementpb.TenantSet) iter.Seq2[uint64, rangepb.Span] {
	return func(yield func(uint64, rangepb.Span) bool) {
		var next []byte
		for _, t := range tenants.All() {
			if bytes.Compare(next, t.Prefix) < 0 && !yield(0, rangepb.Span{Start: next, End: t.Prefix}) {
				return
			}
			next = t.End()
			if !yield(t.Id, rangepb.Span{Start: t.Prefix, End: next}) || next == nil {
				return
			}
		}
		yield(0, rangepb.Span{Start: next})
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
