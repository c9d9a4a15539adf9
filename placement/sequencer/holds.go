package sequencer

import (
	"github.com/hawser-kv/hawser/internal/tenancy"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// holds are the holds on history (R17).
type holds struct {
	states
	drafter *drafter
	bound   revisionReader

	membership interface{ settings() *placementpb.Settings }

	tickMillis int64

	table tenancy.HoldTable
}

// boundMillis returns the time for which a hold outlives its owner's progress, or 0 if there can be none.
func (h *holds) boundMillis() int64 {
	if h.proposed.Auth().Tenants().Len() == 0 {
		return 0
	}
	return h.membership.settings().BackupPolicy().Hold.Milliseconds()
}

func (h *holds) asked(r *placementpb.HoldRequest) {
	h.propose(h.table.Request(r, h.bound.revision(), h.boundMillis()))
}

func (h *holds) tick() {
	h.propose(h.table.Tick(h.tickMillis, h.boundMillis(), func() int64 {
		return max(h.proposed.Floors().OfSpan(h.proposed.Auth().Tenants(), nil, nil), h.committed.FormerFloors.Highest())
	}))
}

func (h *holds) propose(next *placementpb.Holds) {
	if next != nil {
		h.drafter.change(&placementpb.MetaCommand_Holds{Holds: next})
	}
}

// restrain returns how far the cluster's compacted revision may follow the lowest floor. Without
// tenants, that is what a client has asked for, and nothing delays it.
func (h *holds) restrain(lowestFloor int64) int64 {
	if h.boundMillis() == 0 {
		return lowestFloor
	}
	return min(lowestFloor, h.table.Lowest())
}
