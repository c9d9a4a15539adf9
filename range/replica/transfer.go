package replica

import (
	"errors"
	"fmt"

	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/range/raftgroup"
)

// Transfer asks the leader of a range to hand it over to the replica on another node. It
// is an inbox item.
type Transfer struct {
	// Node that shall lead; 0: whichever can at once.
	Node uint64
	// Done is called once, on the worker: nil when the range has another leader. After
	// an error this replica leads on, if it did; the error of one that does not lead
	// says who does.
	Done func(error)
}

// Refuse answers when no replica can.
func (t *Transfer) Refuse(err error) { t.Done(err) }

// Errors of a Transfer.
var (
	// ErrNoHeir: the node has no replica of the range that could lead it.
	ErrNoHeir = errors.New("replica: no such heir")
	// ErrKept: the range was not handed over in time, or is on its way
	// to another node.
	ErrKept = errors.New("replica: leadership was not handed over")
)

// transfer is how a leader hands its range over:
//
//	asked ──► draining ──► offered ──► another leads
//	  └───────────┴────────────┴──► given up an election timeout after asking, or offering: it leads on
//
// Nothing is in the leader's hands when another takes over. What raft drops in the middle
// makes all wrong that was evaluated after it, and of what is in the log and not applied
// the leader would not know the fate. So latches end first (*asked*: no more are given,
// and writes go on), then everything that was evaluated becomes visible (*draining*), and
// then raft has the heir campaign (*offered*). Requests that come meanwhile wait here,
// and are sent to the next leader as soon as it is known.
type transfer struct {
	election *election
	phase    transferPhase
	// to is the node that was asked for, 0 for any; heir the replica that was chosen.
	to, heir uint64
	// began is the tick in which it was asked for, and then that of the offer.
	began uint64
	done  []func(error)
}

type transferPhase uint8

const (
	transferNone transferPhase = iota
	transferAsked
	transferDraining
	transferOffered
)

// latchPart is for which part of an election timeout a transfer waits for latches. An
// owner that commits later is refused by the sequencer, and begins anew.
const latchPart = 4

// under says that a transfer is under way.
func (t *transfer) under() bool { return t.phase != transferNone }

// ask begins a transfer, or joins the one under way.
func (t *transfer) ask(a *Transfer, tick uint64) {
	e := t.election
	switch {
	case !e.group.IsLeader():
		a.Refuse(e.notLeader())
	case a.Node == e.env.NodeID:
		a.Refuse(nil)
	case t.under() && a.Node != 0 && a.Node != t.to:
		a.Refuse(fmt.Errorf("%w: it is on its way to another node", ErrKept))
	case e.group.SoleVoter() || a.Node != 0 && !e.state.visible.desc.HasVoterOn(a.Node):
		a.Refuse(fmt.Errorf("%w: node %x", ErrNoHeir, a.Node))
	default:
		if !t.under() {
			t.phase, t.to, t.began = transferAsked, a.Node, tick
		}
		t.done = append(t.done, a.Done)
	}
}

// lost says that this replica leads no more. Should it lead again, the transfer begins anew.
func (t *transfer) lost() {
	if t.under() {
		t.phase = transferAsked
	}
}

// follow waits for the next leader, at a replica that does not lead.
func (t *transfer) follow(tick uint64) {
	e := t.election
	leader := e.group.Leader()
	switch {
	case !t.under():
	case leader != 0 && (t.to == 0 || leader == e.replicaOn(t.to)):
		t.end(nil)
	case leader != 0 || tick >= t.began+2*uint64(e.env.Limits.AbdicateTicks):
		t.end(e.notLeader())
	}
}

// step takes the next step of a transfer that is under way, if what the leader has in its hands allows
// that. The error is a fault of the group.
func (t *transfer) step(l *leader) error {
	tick := l.tick
	g, patience, waited := t.election.group, uint64(t.election.env.Limits.AbdicateTicks), tick-t.began
	if t.phase == transferAsked && g.AwaitsSnapshot() {
		t.end(ErrKept) // the next leader would begin the snapshot again
		return nil
	}
	if waited >= patience {
		t.election.log.Warn("range leadership transfer timed out", zap.Uint64("to", t.heir))
		offered := t.phase == transferOffered
		t.end(ErrKept)
		if offered {
			return g.TransferLeader(raftgroup.Keep)
		}
		return nil
	}
	if t.phase == transferAsked && !l.sleep.deactivating {
		heir, near, _ := g.Heir(t.election.replicaOn(t.to))
		if !near || l.requests.givenLatches() > 0 && waited < patience/latchPart {
			return nil
		}
		t.phase, t.heir = transferDraining, heir
	}
	if t.phase != transferDraining || l.grants.queue.len() > 0 || !l.proposals.none() {
		return nil
	}
	if _, _, caughtUp := g.Heir(t.heir); !caughtUp {
		return nil
	}
	// The heir gets a whole election timeout. If it campaigned after this leader went on, the writes
	// since then would have an unknown fate.
	t.phase, t.began = transferOffered, tick
	return g.TransferLeader(t.heir)
}

// end answers who asked.
func (t *transfer) end(err error) {
	done := t.done
	*t = transfer{election: t.election}
	for _, f := range done {
		f(err)
	}
}

// replicaOn returns the id of the replica on a node, 0 if it has none.
func (e *election) replicaOn(node uint64) uint64 {
	return e.state.visible.desc.ReplicaOn(node).GetReplicaId()
}

// notLeader says who leads, as far as is known.
func (e *election) notLeader() error {
	return &rangepb.Error{Kind: rangepb.NotLeader, RangeID: e.state.visible.desc.RangeId, Leader: e.group.Leader()}
}

// lookAtTransfer has a transfer go on.
func (l *leader) lookAtTransfer() {
	if l.term == 0 {
		l.transfer.follow(l.tick)
		return
	}
	if !l.transfer.under() {
		return
	}
	if err := l.transfer.step(l); err != nil {
		l.fail(err)
	}
}
