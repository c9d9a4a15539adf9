package simulation

import (
	"fmt"
	"maps"
	"math"
	"slices"

	"github.com/hawser-kv/hawser/backup/recovery"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// proof is a stored cut that shows a node's own replica to be complete beyond what it has resolved.
type proof struct {
	storedInterval
	replicaID uint64
	// owed is true once the node has stored it twice, and so has seen its replica inside the interval.
	owed bool
}

// proofLedger remembers the proofs that nodes have stored. A node owes one until its replica has passed it,
// whatever failovers, restarts and writes follow. The zero value is ready for use.
type proofLedger struct {
	// byNode has at most one proof for each range.
	byNode map[*simNode]map[uint64]proof
}

// look fails if a node has dropped a proof that it owes, and takes its new ones.
func (l *proofLedger) look(n *simNode, cuts storedCuts) error {
	if l.byNode == nil {
		l.byNode = map[*simNode]map[uint64]proof{}
	}
	if l.byNode[n] == nil {
		l.byNode[n] = map[uint64]proof{}
	}
	proofs := l.byNode[n]
	for _, id := range slices.Sorted(maps.Keys(proofs)) {
		p := proofs[id]
		desc, resolved := p.replicaOn(n)
		if desc == nil {
			delete(proofs, id)
		} else if reach := cuts.reach(id, p.epoch, resolved); p.owed && reach < p.upTo {
			return fmt.Errorf("%w: node %d could prove its replica of range %d complete from revision %d up to %d, and now only up to %d",
				errBadRecovery, n.index, id, resolved, p.upTo, reach)
		}
	}
	for _, current := range cuts.current {
		own := n.core.Router.Directory().ByID(current.rangeID).GetReplicas()
		i := slices.IndexFunc(own, func(r *rangepb.Replica) bool { return r.NodeId == n.id() })
		if i < 0 {
			continue
		}
		next := proof{storedInterval: current, replicaID: own[i].ReplicaId}
		if desc, _ := next.replicaOn(n); desc == nil {
			continue
		}
		old := proofs[next.rangeID]
		continues := old.after == next.after && old.epoch == next.epoch
		next.owed = continues && (old.owed || old.upTo < next.upTo)
		if next.owed || !old.owed {
			proofs[next.rangeID] = next
		}
	}
	return nil
}

// replicaOn returns the node's replica and what it has resolved, or nil if the proof is of no use to it.
func (p proof) replicaOn(n *simNode) (*rangepb.RangeDescriptor, int64) {
	directory := n.core.Router.Directory()
	if directory == nil {
		return nil, 0
	}
	if listed := directory.ByID(p.rangeID); listed == nil || listed.ReplicaOn(n.id()).GetReplicaId() != p.replicaID {
		return nil, 0
	}
	readers := n.core.Ranges.Readers
	desc := readers.Descriptor(p.rangeID)
	resolved, _ := readers.Resolved(p.rangeID)
	if desc.GetEpoch() != p.epoch || resolved < p.after || resolved >= p.upTo {
		return nil, 0
	}
	return desc, resolved
}

// started forgets the proofs that a node may have lost with its unsynced writes, or failed to read. a may be nil.
func (a *auditor) started(n *simNode) {
	if a == nil {
		return
	}
	cuts, _ := readStoredCuts(n.core.DB) // After an error, the node owes nothing.
	maps.DeleteFunc(a.quiet.proofs.byNode[n], func(id uint64, p proof) bool {
		lost := p.upTo > cuts.revision || p.upTo == cuts.revision && cuts.reach(id, p.epoch, p.after) < p.upTo
		return lost || !p.owed || n.disk.reads.happened.Load()
	})
}

// checkPlan fails if a recovery from running nodes proves less than its sources have applied and the nodes' proofs add.
func (l *proofLedger) checkPlan(plan *recovery.Plan, nodes []*simNode) error {
	provable := plan.Newest
	for _, span := range plan.Spans {
		provable = min(provable, l.reach(span, nodes))
	}
	if plan.Proven < provable && len(plan.Warnings) == 0 {
		return fmt.Errorf("%w: it proves revision %d, and the survivors can prove %d", errBadRecovery, plan.Proven, provable)
	}
	return nil
}

// reach returns a revision up to which the nodes can prove a span complete.
func (l *proofLedger) reach(span recovery.Span, nodes []*simNode) int64 {
	source := slices.IndexFunc(nodes, func(n *simNode) bool { return n.copyName() == span.Dir })
	if source < 0 {
		return math.MaxInt64
	}
	readers := nodes[source].core.Ranges.Readers
	if desc := readers.Descriptor(span.RangeID); desc == nil || !desc.Span().Covers(span.Span) {
		return 0
	}
	reach, _ := readers.Resolved(span.RangeID)
	for _, n := range nodes {
		p := l.byNode[n][span.RangeID]
		if !p.owed || p.after > reach {
			continue
		}
		if desc, _ := p.replicaOn(n); desc != nil && desc.Span().Covers(span.Span) {
			reach = max(reach, p.upTo)
		}
	}
	return reach
}
