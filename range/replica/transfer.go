package replica

import (
	"errors"
	"fmt"

	"go.uber.org/zap"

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
	phase transferPhase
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

// askTransfer begins a transfer, or joins the one under way.
func (l *leader) askTransfer(a *Transfer) {
	switch t := &l.transfer; {
	case !l.group.IsLeader():
		a.Refuse(l.notLeader(l.group.Leader()))
	case a.Node == l.env.NodeID:
		a.Refuse(nil)
	case t.under() && a.Node != 0 && a.Node != t.to:
		a.Refuse(fmt.Errorf("%w: it is on its way to another node", ErrKept))
	case l.group.SoleVoter() || a.Node != 0 && !l.state.visible.desc.HasVoterOn(a.Node):
		a.Refuse(fmt.Errorf("%w: node %x", ErrNoHeir, a.Node))
	case t.under():
		t.done = append(t.done, a.Done)
	default:
		*t = transfer{phase: transferAsked, to: a.Node, began: l.tick, done: []func(error){a.Done}}
	}
}

// lookAtTransfer has a transfer go on. A replica that no longer leads waits for the next leader.
func (l *leader) lookAtTransfer() {
	switch t, leader := &l.transfer, l.group.Leader(); {
	case !t.under():
	case l.term != 0:
		l.stepTransfer()
	case leader != 0 && (t.to == 0 || leader == l.election.replicaOn(t.to)):
		t.end(nil)
	case leader != 0 || l.tick >= t.began+2*uint64(l.limits.AbdicateTicks):
		t.end(l.notLeader(leader))
	}
}

// stepTransfer takes the next step of a transfer, if what the leader has in its hands allows that.
func (l *leader) stepTransfer() {
	t, patience := &l.transfer, uint64(l.limits.AbdicateTicks)
	switch waited := l.tick - t.began; {
	case t.phase == transferAsked && l.group.AwaitsSnapshot():
		t.end(ErrKept) // the next leader would begin the snapshot again
	case waited >= patience:
		l.log.Warn("range leadership transfer timed out", zap.Uint64("to", t.heir))
		if t.phase == transferOffered {
			l.fail(l.group.TransferLeader(raftgroup.Keep))
		}
		t.end(ErrKept)
	case t.phase == transferAsked && !l.sleep.deactivating:
		heir, near, _ := l.group.Heir(l.election.replicaOn(t.to))
		if near && (l.requests.givenLatches() == 0 || waited >= patience/latchPart) {
			t.phase, t.heir = transferDraining, heir
		}
	}
	if t.phase != transferDraining || l.grants.queue.len() > 0 || !l.proposals.none() {
		return
	}
	// The heir gets a whole election timeout. If it campaigned after this leader went on, the writes
	// since then would have an unknown fate.
	if _, _, caughtUp := l.group.Heir(t.heir); caughtUp {
		t.phase, t.began = transferOffered, l.tick
		l.fail(l.group.TransferLeader(t.heir))
	}
}

// end answers who asked.
func (t *transfer) end(err error) {
	done := t.done
	*t = transfer{}
	for _, f := range done {
		f(err)
	}
}

// replicaOn returns the id of the replica on a node, 0 if it has none.
func (e *election) replicaOn(node uint64) uint64 {
	return e.state.visible.desc.ReplicaOn(node).GetReplicaId()
}
