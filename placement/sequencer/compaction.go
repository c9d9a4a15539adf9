package sequencer

import "github.com/hawser-kv/hawser/proto/placementpb"

// compaction is the compacted revision, as proposed and as committed (R9).
//
// Always committed <= proposed <= R. S judges by the one and tells nodes of the
// other, but in a refusal that waits for the barrier.
type compaction struct {
	states
	drafter   *drafter
	proposals *proposals
	speech    *speech
	changes   *changes
	bound     revisionReader

	authentication interface{ permits(permit uint64) bool }
	holds          interface{ restrain(lowestFloor int64) int64 }

	// barrier is the number of the newest proposal that compacts.
	barrier uint64
}

// judge says why a compaction at the revision is refused while R is newest, 0 if
// it is not; and the barrier on which the refusal rests (I6).
func (c *compaction) judge(revision, newest int64) (reason placementpb.RefusalReason, barrier uint64) {
	switch {
	case revision <= c.committed.Compacted:
		return placementpb.RefusalReason_REFUSAL_REASON_COMPACTED, 0
	case revision <= c.proposed.Compacted:
		return placementpb.RefusalReason_REFUSAL_REASON_COMPACTED, c.barrier
	case revision > newest:
		return placementpb.RefusalReason_REFUSAL_REASON_FUTURE_REVISION, 0
	}
	return 0, 0
}

// asked raises the compacted revision (etcd/C1), or floors (R15). "Compacted" and "future"
// are decided here only, so a refusal must come from an S that still leads.
func (c *compaction) asked(n *node, r *placementpb.CompactRequest) {
	if !c.authentication.permits(r.Permit) {
		c.speech.tell(n, compactRefusal(r, placementpb.RefusalReason_REFUSAL_REASON_STALE_PERMIT, c.bound.revision()))
		return
	}
	if c.movesFloors(r) {
		c.raiseFloors(n, r)
		return
	}
	if reason, barrier := c.judge(r.Revision, c.bound.revision()); reason != 0 {
		c.speech.answer(n, compactRefusal(r, reason, c.bound.revision()), barrier)
		return
	}
	c.propose(r.Revision, c.acknowledgement(askerOf(n, r.Id)))
}

// propose proposes to compact the whole keyspace, and calls done when that is published.
func (c *compaction) propose(revision int64, done func()) {
	c.barrier = c.drafter.change(&placementpb.MetaCommand_Compact{Compact: &placementpb.Compact{Revision: revision}}, done)
}

// proposedBy notes that another subject's proposal, which has the barrier, raises the compacted revision.
func (c *compaction) proposedBy(barrier uint64) { c.barrier = barrier }

// acknowledgement returns the function that answers a compaction once it is published.
func (c *compaction) acknowledgement(by asker) func() {
	return func() {
		c.speech.acknowledge(by, &placementpb.FromSequencer_Compact{Compact: &placementpb.CompactResult{Id: by.id, Revision: c.bound.revision()}})
	}
}

func compactRefusal(r *placementpb.CompactRequest, reason placementpb.RefusalReason, newest int64) placementpb.FromSequencerBody {
	return &placementpb.FromSequencer_Compact{Compact: &placementpb.CompactResult{Id: r.Id, Refused: true, Reason: reason, Revision: newest}}
}
