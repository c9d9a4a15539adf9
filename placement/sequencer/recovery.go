package sequencer

import (
	"fmt"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/placement/control"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// recoveries replaces ranges that have lost their quorum (R21). The operator's node has chosen the founder
// and has named what may be lost. The sequencer checks that this still holds.
type recoveries struct {
	states
	proposals *proposals
	speech    *speech
	changes   *changes
	directory *directory
	bound     *bound

	control    interface{ Down(nodeID uint64) bool }
	controlled interface {
		Recovered(successor control.Range, lostIDs []uint64)
	}
	authentication interface{ permits(permit uint64) bool }
	following      interface{ readOnly() bool }
	fast           interface{ unmark(*ledger) }
	leasing        interface{ mergedAway(*ledger) }
	splits         interface{ mergedAway(*ledger) }
	registrations  interface {
		Activate(id uint64)
		mergedAway(*ledger)
		founding(*ledger)
		wakeAll(*ledger)
	}

	// barrier is the newest proposal of a recovery.
	barrier uint64
}

// asked answers ACTION_LEDGERS and ACTION_RECOVER.
func (s *recoveries) asked(r *placementpb.PlacementRequest) *placementpb.PlacementResult {
	var result *placementpb.PlacementResult
	switch {
	case !s.authentication.permits(r.Permit):
		result = &placementpb.PlacementResult{Refused: true, Reason: placementpb.RefusalReason_REFUSAL_REASON_STALE_PERMIT}
	case s.committed.Version() < placementpb.RecoveryVersion:
		result = impossible("recovering a range needs cluster version %d; run `hawser upgrade finish`", placementpb.RecoveryVersion)
	case s.following.readOnly():
		result = impossible("the cluster is read-only: it is a standby, or fenced")
	case !s.speech.settled(s.barrier):
		result = notYet()
	case r.Action == placementpb.PlacementRequest_ACTION_LEDGERS:
		result = s.describe(r)
	default:
		result = s.recover(r.Recovery)
	}
	result.Id = r.Id
	return result
}

func impossible(format string, args ...any) *placementpb.PlacementResult {
	return &placementpb.PlacementResult{Outcome: placementpb.PlacementOutcome_PLACEMENT_OUTCOME_IMPOSSIBLE, Message: fmt.Sprintf(format, args...)}
}

// notYet makes the node repeat its request.
func notYet() *placementpb.PlacementResult {
	return &placementpb.PlacementResult{Refused: true, Reason: placementpb.RefusalReason_REFUSAL_REASON_NOT_SERVING}
}

// describe returns the ledger of the range that a request names, or those of its span.
func (s *recoveries) describe(r *placementpb.PlacementRequest) *placementpb.PlacementResult {
	span := rangepb.Span{Start: r.Start, End: r.End}
	if r.RangeId != 0 {
		x := s.directory.get(r.RangeId)
		if earlier := s.committed.Recoveries.Of(r.RangeId); earlier != nil {
			x = s.directory.lookup(earlier.Successor.Start)
		}
		if x == nil {
			return &placementpb.PlacementResult{Outcome: placementpb.PlacementOutcome_PLACEMENT_OUTCOME_NOT_FOUND, Message: fmt.Sprintf("range %d does not exist", r.RangeId)}
		}
		span = x.desc.Span()
	}
	ledgers := &placementpb.Ledgers{Recoveries: s.committed.Recoveries}
	s.directory.from(s.directory.lookup(span.Start), func(x *ledger) bool {
		if !x.desc.Span().Overlaps(span) {
			return false
		}
		ledgers.Ranges = append(ledgers.Ranges, &placementpb.RangeLedger{Desc: x.desc, Last: x.last, Transactions: x.decidedTransactions()})
		return true
	})
	for _, n := range s.committed.Members().Nodes {
		if s.control.Down(n.NodeId) {
			ledgers.Down = append(ledgers.Down, n.NodeId)
		}
	}
	return &placementpb.PlacementResult{Ledgers: ledgers}
}

// decidedTransactions returns the revisions of the transactions among the range's decided entries.
func (x *ledger) decidedTransactions() (revisions []int64) {
	for _, d := range x.decided {
		txn := d.entry.GetTxn()
		for _, step := range txn.GetSteps() {
			revisions = append(revisions, step.Revision)
		}
		if txn != nil && len(txn.Steps) == 0 {
			revisions = append(revisions, d.entry.Revision)
		}
	}
	return revisions
}

// recover proposes the recovery that an order asks for. An order that was carried out before gets the same answer.
func (s *recoveries) recover(o *placementpb.RecoveryOrder) *placementpb.PlacementResult {
	if len(o.GetLost()) == 0 {
		return impossible("the request names no range")
	}
	if done := s.committed.Recoveries.Of(o.Lost[0].RangeId); done != nil && carriesOut(done, o) {
		return &placementpb.PlacementResult{Recovery: done}
	}
	lost, outdated := s.confirm(o)
	if outdated != "" {
		return impossible("%s; nothing was changed, so run the command again", outdated)
	}
	if !s.prepare(lost) {
		return notYet()
	}
	return &placementpb.PlacementResult{Recovery: s.propose(o, lost)}
}

func carriesOut(r *placementpb.Recovery, o *placementpb.RecoveryOrder) bool {
	sameRanges := slices.EqualFunc(r.RangeIds, o.Lost, func(id uint64, d *rangepb.RangeDescriptor) bool { return id == d.RangeId })
	return sameRanges && r.Founder() == o.Founder && r.InPlace == o.InPlace && r.Kept == o.Kept
}

// confirm returns the ledgers of an order, or says what has changed since its plan was made.
func (s *recoveries) confirm(o *placementpb.RecoveryOrder) (lost []*ledger, outdated string) {
	for i, d := range o.Lost {
		x := s.directory.get(d.RangeId)
		switch {
		case x == nil || !proto.Equal(x.desc, d) || i > 0 && !o.Lost[i-1].Span().Meets(d.Span()):
			return nil, fmt.Sprintf("range %d has changed meanwhile", d.RangeId)
		case x.last > o.Last:
			return nil, fmt.Sprintf("range %d may have changes up to revision %d by now", x.id, x.last)
		}
		lost = append(lost, x)
	}
	for _, nodeID := range o.Down {
		if !s.control.Down(nodeID) {
			return nil, fmt.Sprintf("node %x is up again", nodeID)
		}
	}
	if founder := s.proposed.Members().Get(o.Founder); founder == nil || founder.Role.Leaving() {
		return nil, fmt.Sprintf("node %x is being removed", o.Founder)
	}
	return lost, ""
}

// prepare reports whether the recovery can be proposed now, and otherwise works towards that. The ranges must be
// durably active: their m rises before the entry commits, and after a failover only an active range resolves it.
func (s *recoveries) prepare(lost []*ledger) bool {
	ready := s.bound.covers(recoveryRevisions)
	if !ready {
		s.proposals.raise(s.bound.exhausted(recoveryRevisions))
	}
	for _, x := range lost {
		s.registrations.Activate(x.id)
		undecided := !s.speech.settled(max(x.outbox.barrier, x.intentBarrier)) || x.desc != x.committed || x.merge != nil
		ready = ready && !undecided
	}
	return ready
}

// recoveryRevisions is how many revisions a recovery takes. The floor is the last of them. So a client that has
// seen every earlier revision, and watches from the next one, is still below the floor.
const recoveryRevisions = 2

// propose decides the recovery. From here on requests that name a lost range are rejected.
func (s *recoveries) propose(o *placementpb.RecoveryOrder, lost []*ledger) *placementpb.Recovery {
	_, raise := s.bound.assign(recoveryRevisions)
	s.proposals.raise(raise)
	first := lost[0]
	cmd := &placementpb.Recovery{InPlace: o.InPlace, Kept: o.Kept, Last: o.Last, Floor: s.bound.revision(), Successor: &rangepb.RangeDescriptor{
		RangeId: s.directory.nextID, Start: first.desc.Start, End: lost[len(lost)-1].desc.End,
		Replicas:       []*rangepb.Replica{{NodeId: o.Founder, ReplicaId: 1}},
		AutomaticStart: first.desc.AutomaticStart && !first.startPinned,
	}}
	if o.Kept < o.Last {
		cmd.Successor.Lost = &rangepb.LostRevisions{After: o.Kept, UpTo: o.Last}
	}
	for _, x := range lost {
		cmd.Successor.Lost = cmd.Successor.Lost.Hull(x.desc.Lost)
		cmd.RangeIds = append(cmd.RangeIds, x.id)
		cmd.Successor.Epoch = max(cmd.Successor.Epoch, x.desc.Epoch+1)
		// No reader may take the range for idle up to the floor.
		x.mark(cmd.Floor)
		s.changes.touch(x)
		s.fast.unmark(x)
	}
	y := newLedger(cmd.Successor)
	y.last, y.replaces = cmd.Floor, lost
	s.barrier = s.proposals.propose(&placementpb.MetaCommand_Recovery{Recovery: cmd}, func() { s.applied(y, cmd) })
	s.directory.barrier, y.outbox.barrier, y.activation = s.barrier, s.barrier, s.barrier
	for _, x := range lost {
		s.directory.remove(x)
		s.leasing.mergedAway(x)
		s.registrations.mergedAway(x)
		s.splits.mergedAway(x)
	}
	s.directory.nextID++
	s.directory.insert(y)
	s.registrations.founding(y)
	s.controlled.Recovered(y.forControl(), cmd.RangeIds)
	return cmd
}

// applied publishes the recovery: one cut removes the lost ranges, and brings the successor and its floor.
func (s *recoveries) applied(y *ledger, cmd *placementpb.Recovery) {
	for _, x := range y.replaces {
		s.changes.remove(x)
	}
	y.committed, y.replaces = cmd.Successor, nil
	s.changes.describe(y)
	s.changes.now = true
	s.registrations.wakeAll(y)
}
