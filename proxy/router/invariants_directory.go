package router

import (
	"github.com/hawser-kv/hawser/internal/invariants"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// verifiedRanges is the size of the largest directory that is checked.
const verifiedRanges = 4096

// verifyHinted checks all of a directory that has taken hints: it tiles the keyspace, both of its trees
// have the same ranges, and none is lost or older than before.
func verifyHinted(d, before *Directory) {
	if d.Len() > verifiedRanges {
		return
	}
	var spans []rangepb.Span
	for _, r := range d.All() {
		spans = append(spans, r.Span())
		if d.ByID(r.RangeId) != r {
			invariants.Failf("hints: range %d is %v by its start, and %v by its id", r.RangeId, r, d.ByID(r.RangeId))
		}
	}
	if !(rangepb.Span{}).Tiles(spans...) || d.byID.Len() != len(spans) {
		invariants.Failf("hints: %d ranges do not tile the keyspace: %v", d.byID.Len(), spans)
	}
	for _, old := range before.All() {
		if r := d.ByID(old.RangeId); r == nil || r.Epoch < old.Epoch || r.Epoch == old.Epoch && r.ReplicaSetVersion < old.ReplicaSetVersion {
			invariants.Failf("hints: %v replaces %v", r, old)
		}
	}
}
