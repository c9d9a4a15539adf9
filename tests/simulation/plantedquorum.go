package simulation

import (
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// corruptConfirmation plants the bugs of fences and witnesses in a message that the node hears.
func (p *peers) corruptConfirmation(m *placementpb.FromSequencer) *placementpb.FromSequencer {
	switch plant := p.n.w.opt.Plant; {
	case plant == FenceReportedEarly && m.GetFencePoll() != nil:
		poll := m.GetFencePoll()
		p.n.core.Client.Send(&placementpb.ToSequencer{Session: m.Session, Body: &placementpb.ToSequencer_FenceReport{
			FenceReport: &placementpb.RangeTerm{RangeId: poll.RangeId, Term: poll.Term + 1}}})
	case plant == WitnessIgnoresTerm && m.GetWitness() != nil:
		m = proto.CloneOf(m)
		m.GetWitness().Epoch = p.epoch
	case plant == OldProbeCounted && m.Probe != 0:
		m = proto.CloneOf(m)
		m.Probe = 1
	}
	return m
}

// countConfirmation counts the ways in which the node's answers are confirmed.
func (p *peers) countConfirmation(m *placementpb.FromSequencer) {
	switch stats := &p.n.w.stats; {
	case m.GetFencePoll() != nil:
		stats.Fenced++
	case m.GetWitness() != nil:
		stats.Witnessed++
	}
}

// Latch implements router.Ranges.
func (r plantedRanges) Latch(rangeID, epoch uint64, owner *placementpb.TxnID, spans []mvcc.Access, done func(rangepb.LatchAnswer)) {
	if r.p.n.w.outage.swallows(r.p.n, rangeID, spans, done) {
		return
	}
	w := r.p.n.w
	if owner.NoWait {
		w.stats.Unordered++
	}
	if w.opt.Plant == UnorderedLatchWaits {
		owner = proto.CloneOf(owner)
		owner.NoWait = false
	}
	r.Ranges.Latch(rangeID, epoch, owner, spans, done)
}
