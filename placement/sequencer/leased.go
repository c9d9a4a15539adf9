package sequencer

import (
	"slices"

	"github.com/hawser-kv/hawser/proto/placementpb"
)

// This file has the rules for what names leases: writes and transactions.

// judge says which writes of a grant request for the range are refused for their
// leases, and puts those that are new in the range on record. Grants of the range leave
// when the record is committed.
func (g *leasing) judge(x *ledger, q *placementpb.GrantRequest) (refused []*placementpb.WriteRefusal) {
	var pairs []*placementpb.MetaLeasePair
	for i, id := range q.Leases {
		write := q.LeaseWrites[i]
		if n := len(refused); n > 0 && refused[n-1].Write == write {
			continue
		}
		l, reason := g.usable(id)
		if reason != 0 {
			x.outbox.barrier = max(x.outbox.barrier, g.gone[id])
			refused = append(refused, &placementpb.WriteRefusal{Write: write, Reason: reason})
			continue
		}
		if x.record(l) {
			pairs = append(pairs, &placementpb.MetaLeasePair{Lease: id, RangeId: x.id, Epoch: x.desc.Epoch})
		}
	}
	if len(pairs) > 0 {
		x.outbox.barrier = g.record(pairs)
	}
	return refused
}

// usable says why nothing can be attached to a lease, 0 if it can.
func (g *leasing) usable(id int64) (*Lease, placementpb.RefusalReason) {
	l := g.table.Get(id)
	if l == nil {
		return nil, placementpb.RefusalReason_REFUSAL_REASON_LEASE_NOT_FOUND
	}
	if _, closed := g.closed[id]; closed {
		return nil, placementpb.RefusalReason_REFUSAL_REASON_LEASE_CLOSED
	}
	return l, 0
}

// record proposes pairs and returns a barrier for them.
func (g *leasing) record(pairs []*placementpb.MetaLeasePair) uint64 {
	p := g.proposals.joinable(recordsLeases)
	if p != nil && !slices.ContainsFunc(pairs, func(pair *placementpb.MetaLeasePair) bool { return g.proposals.grantsAfter(p, pair.Lease) }) {
		c := p.command.GetRecordLeases()
		c.Pairs = append(c.Pairs, pairs...)
		p.joined++
		return g.proposals.newest
	}
	return g.proposals.propose(&placementpb.MetaCommand_RecordLeases{RecordLeases: &placementpb.RecordLeases{Pairs: pairs}})
}

// judgeCommit says why a transaction is refused for its leases, 0 if it is not.
func (g *leasing) judgeCommit(t *placementpb.TxnCommit) (reason placementpb.RefusalReason, barrier uint64) {
	for _, p := range t.Participants {
		for _, id := range p.Leases {
			if _, reason := g.usable(id); reason != 0 {
				return reason, g.gone[id]
			}
		}
	}
	for i, id := range t.Revokes {
		if g.table.Get(id) == nil || g.closed[id].by != owner(t.Owner) || slices.Contains(t.Revokes[:i], id) {
			// It was opened since: with another S, or because the owner gave it up.
			return placementpb.RefusalReason_REFUSAL_REASON_ABORTED, 0
		}
	}
	return 0, 0
}

// decided notes what a transaction with the number, just proposed, does to leases.
func (g *leasing) decided(t *placementpb.TxnCommit, number uint64) {
	for _, p := range t.Participants {
		for _, id := range p.Leases {
			g.directory.get(p.RangeId).record(g.table.Get(id)) // The entry of the transaction puts it on record.
		}
	}
	if len(t.Revokes) > 0 {
		g.ended += t.Revisions()
	}
	for _, id := range t.Revokes {
		l := g.table.Get(id)
		if l.Expired() {
			g.counts.Expired++
		}
		g.counts.Revoked++
		g.table.Remove(l)
		g.owners.remove(id)
		g.gone[id] = number
		g.reopen(id)
	}
}
