package sequencer

import (
	"bytes"
	"slices"

	"github.com/hawser-kv/hawser/proto/placementpb"

	"github.com/hawser-kv/hawser/internal/invariants"
)

// separatePart is what a transaction would write to one range if it had an entry of its own.
type separatePart struct {
	rangeID uint64
	owner   ownerID
	effects []byte
	leases  []int64
	// before is the last revision that the range had before this one.
	revision, before int64
}

func separatePartOf(part *placementpb.Participant, id *placementpb.TxnID, revision, before int64) separatePart {
	return separatePart{part.RangeId, owner(id), part.Effects, slices.Clone(part.Leases), revision, before}
}

// verifyShared compares the entries that are about to be sent with the requests that share them.
func verifyShared(unsent []proposal) {
	for i := range unsent {
		p := &unsent[i]
		if first := p.command.GetReported(); first != nil {
			reports := append([]*placementpb.Reported{first}, first.More...)
			if !slices.EqualFunc(reports, p.ledgers, func(r *placementpb.Reported, x *ledger) bool { return r.RangeId == x.id }) {
				invariants.Failf("shared: the entry %v stands for the reports of %v", first, p.ledgers)
			}
		}
		if p.joined == 0 {
			continue
		}
		var leases []int64
		for _, pair := range p.command.GetRecordLeases().GetPairs() {
			leases = append(leases, pair.Lease)
		}
		for _, part := range p.separate {
			leases = append(leases, part.leases...)
		}
		verifyNotGrantedLater(leases, unsent[i+1:])
		if p.command.GetTransaction() != nil {
			p.verifySteps()
		}
	}
}

// verifyNotGrantedLater checks that no request has overtaken the grant of a lease that it names.
// After an entry that can end a lease, a grant may be that of another lease with the same id.
func verifyNotGrantedLater(leases []int64, later []proposal) {
	for i := 0; i < len(later) && commutes(later[i].command); i++ {
		for _, granted := range later[i].command.GetGrantLeases().GetLeases() {
			if slices.Contains(leases, granted.Lease) {
				invariants.Failf("shared: an entry names lease %d before its grant", granted.Lease)
			}
		}
	}
}

// verifySteps checks that the log and each range's leader get every transaction as a step, and that
// the range has no other revision between two steps.
func (p *proposal) verifySteps() {
	txn, steps := p.command.GetTransaction(), 0
	isPart := func(s *placementpb.Step, part separatePart) bool {
		return s.Revision == part.revision && owner(s.Owner) == part.owner && bytes.Equal(s.Effects, part.effects)
	}
	for i, shared := range txn.Participants {
		var parts []separatePart
		var leases []int64
		var last int64
		for _, part := range p.separate {
			if part.rangeID != shared.RangeId {
				continue
			}
			if last != 0 && part.before != last {
				invariants.Failf("shared: range %d has revision %d between the steps at %d and %d", part.rangeID, part.before, last, part.revision)
			}
			parts = append(parts, part)
			leases = append(leases, part.leases...)
			last = part.revision
		}
		steps += len(parts)
		logged := len(shared.Effects) == 0 && slices.EqualFunc(shared.Steps, parts, isPart) && slices.Equal(shared.Leases, leases) && last <= txn.Revision
		d := p.decided[i]
		told := d.RangeId == shared.RangeId && d.Revision == last && len(d.GetTxn().GetEffects()) == 0 && slices.EqualFunc(d.GetTxn().GetSteps(), parts, isPart)
		if !logged || !told {
			invariants.Failf("shared: range %d has %d transactions up to %d; the entry has %.500v, and its leader gets %.500v", shared.RangeId, len(parts), last, shared, d)
		}
	}
	if steps != len(p.separate) {
		invariants.Failf("shared: the entry at %d has %d steps for %d parts of transactions", txn.Revision, steps, len(p.separate))
	}
}

// verifiedRanges is about how many ranges the check of a cut looks at, on average.
const verifiedRanges = 256

// toldMarks has the m of each range as a node knows it from the cuts of its subscription.
type toldMarks struct {
	byRange map[uint64]int64
	cuts    int
}

// verifyCut checks that, after a cut, the node has the current m of each range that the cut speaks for (R6).
// With many ranges, only some cuts are checked.
func verifyCut(d *directory, n *node, cut *placementpb.Cut) {
	told := &n.scope.told
	if cut.First {
		told.byRange = make(map[uint64]int64, len(cut.Marks))
	}
	for _, m := range cut.Marks {
		told.byRange[m.RangeId] = m.Revision
	}
	for _, id := range cut.Removed {
		delete(told.byRange, id)
	}
	told.cuts++
	if told.cuts%(d.len()/verifiedRanges+1) != 0 {
		return
	}
	d.all(func(x *ledger) {
		// A split, a merge or an ingest gives a range an m that is told only once it is committed.
		undecided := x.committed == nil || x.absorbed() != nil || x.last > cut.Revision
		if undecided || cut.Partial && !n.includes(x) {
			return
		}
		if m, ok := told.byRange[x.id]; !ok || m != x.last {
			invariants.Failf("cut: at %d (partial: %t), node %x has the m %d (known: %t) for r%d, whose m is %d", cut.Revision, cut.Partial, n.id, m, ok, x.id, x.last)
		}
	})
}
