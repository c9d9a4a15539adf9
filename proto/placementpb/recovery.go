package placementpb

import (
	"slices"

	"github.com/hawser-kv/hawser/proto/rangepb"
)

// Floor returns the revision at which the last recovery of any key of the span began its history anew (R21).
// Without one it returns -1, like the compacted revision of a cluster that was never compacted.
func (r *Recoveries) Floor(span rangepb.Span) int64 {
	for _, recovery := range slices.Backward(r.GetAll()) {
		if recovery.Successor.Span().Overlaps(span) {
			return recovery.Floor
		}
	}
	return -1
}

// Of returns the recovery that has replaced a range, or nil.
func (r *Recoveries) Of(rangeID uint64) *Recovery {
	for _, recovery := range r.GetAll() {
		if slices.Contains(recovery.RangeIds, rangeID) {
			return recovery
		}
	}
	return nil
}

// Founder returns the node of the successor's first replica.
func (r *Recovery) Founder() uint64 { return r.Successor.Replicas[0].NodeId }
