package sequencer

import (
	"github.com/hawser-kv/hawser/internal/tenancy/hold"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// holds are the holds on history, as proposed and as committed (R17).
type holds struct {
	s         *Sequencer
	table     hold.Table
	committed *placementpb.Holds
	// changed numbers the newest committed change among all changes.
	changed uint64
}

func newHolds(s *Sequencer, stored *placementpb.Holds) holds {
	return holds{s: s, table: hold.NewTable(stored), committed: stored}
}

// boundMillis returns the time for which a hold outlives its owner's progress, or 0 if there can be none.
func (h *holds) boundMillis() int64 {
	s := h.s
	if s.authentication.proposed.Tenants().Len() == 0 {
		return 0
	}
	return s.membership.committedHeader.GetSettings().BackupPolicy().Hold.Milliseconds()
}

func (h *holds) asked(r *placementpb.HoldRequest) {
	h.propose(h.table.Request(r, h.s.bound.revision(), h.boundMillis()))
}

func (h *holds) tick() {
	s := h.s
	h.propose(h.table.Tick(s.cfg.TickMillis, h.boundMillis(), func() int64 {
		return max(s.floors.proposed.OfSpan(s.authentication.proposed.Tenants(), nil, nil), s.floors.former.Highest())
	}))
}

func (h *holds) propose(next *placementpb.Holds) {
	if next != nil {
		h.s.proposals.propose(&placementpb.MetaCommand{Command: &placementpb.MetaCommand_Holds{Holds: next}}, proposal{})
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

// applied tells all nodes of a change that is committed.
func (h *holds) applied(state *placementpb.Holds) {
	c := &h.s.changes
	c.elsewhere()
	h.committed, h.changed, c.now = state, c.newest, true
}

// fill puts the holds into a first cut, or one that lacks a change after the number.
func (h *holds) fill(cut *placementpb.Cut, after uint64) {
	if cut.First || h.changed > after {
		cut.Holds = h.committed
	}
}
