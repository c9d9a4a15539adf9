package sequencer

import (
	"slices"

	"github.com/hawser-kv/hawser/proto/placementpb"
)

// Transactions that arrive together share a meta entry (R7). Each becomes a
// step with its own revision and owner, so a range has one decided entry and one report for them all.

// Limits of a shared entry: its effects, and its ranges, which are searched linearly.
const (
	maxSharedBytes  = 256 << 10
	maxSharedRanges = 128
)

func effectsBytes(t *placementpb.TxnCommit) (n int) {
	for _, part := range t.Participants {
		n += len(part.Effects)
	}
	return n
}

// entryFor returns the unsent entry that a transaction may join, or nil.
func (q *proposals) entryFor(t *placementpb.TxnCommit, d *directory) *proposal {
	if len(t.Revokes) > 0 {
		return nil
	}
	p := q.joinable(isPlainTransaction)
	if p == nil || p.bytes+effectsBytes(t) > maxSharedBytes || len(p.decided)+len(t.Participants) > maxSharedRanges {
		return nil
	}
	for _, part := range t.Participants {
		if slices.ContainsFunc(part.Leases, func(id int64) bool { return q.grantsAfter(p, id) }) {
			return nil
		}
		// A range gets all its steps in one message, so no grant may lie between them.
		if i := p.participant(part.RangeId); i >= 0 && p.decided[i].Revision != d.get(part.RangeId).last {
			return nil
		}
	}
	return p
}

func isPlainTransaction(cmd *placementpb.MetaCommand) bool {
	t := cmd.GetTransaction()
	return t != nil && len(t.Revokes) == 0
}

// participant returns a range's index among the decided entries and the transaction's participants, or -1.
func (p *proposal) participant(rangeID uint64) int {
	return slices.IndexFunc(p.decided, func(d *placementpb.Decided) bool { return d.RangeId == rangeID })
}

// share prepares the entry for another transaction, at the revision.
func (p *proposal) share(revision int64) {
	txn := p.command.GetTransaction()
	if p.joined++; p.joined == 1 {
		for i, part := range txn.Participants {
			txn.Participants[i] = withStep(part, txn.Owner, txn.Revision)
			p.decided[i].GetTxn().Effects, p.decided[i].GetTxn().Steps = nil, txn.Participants[i].Steps
		}
	}
	txn.Revision = revision
}

// withStep returns a copy of a participant that has its effects as a step.
func withStep(part *placementpb.Participant, owner *placementpb.TxnID, revision int64) *placementpb.Participant {
	return &placementpb.Participant{
		RangeId: part.RangeId, Epoch: part.Epoch, Term: part.Term, Session: part.Session, Leases: slices.Clip(part.Leases),
		Steps: []*placementpb.Step{{Revision: revision, Effects: part.Effects, Owner: owner}},
	}
}

// write adds a participant's effects to the entry, from the revision on. It returns the range's
// decided entry, and whether that is new. An older one is still in the range's outbox.
func (p *proposal) write(part *placementpb.Participant, owner *placementpb.TxnID, revision int64) (entry *placementpb.Decided, isNew bool) {
	txn := p.command.GetTransaction()
	p.bytes += len(part.Effects)
	if p.joined == 0 {
		part = part.At(revision)
	} else if i := p.participant(part.RangeId); i < 0 {
		part = withStep(part, owner, revision)
	} else {
		shared := txn.Participants[i]
		shared.Leases = append(shared.Leases, part.Leases...)
		shared.Steps = append(shared.Steps, &placementpb.Step{Revision: revision, Effects: part.Effects, Owner: owner})
		p.decided[i].Revision, p.decided[i].GetTxn().Steps = revision, shared.Steps
		return p.decided[i], false
	}
	entry = txn.Decided(part)
	txn.Participants, p.decided = append(txn.Participants, part), append(p.decided, entry)
	return entry, true
}
