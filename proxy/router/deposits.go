package router

import (
	"errors"

	"github.com/hawser-kv/hawser/internal/deposit"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// A commit waits for its deposits for depositTimeouts election timeouts. A leader with a full link answers
// after two, and none has the owner of a latch aborted before four.
const depositTimeouts = 3

// maxDepositBytes is far above the default limit of a request. Larger effects might outlast that wait,
// and would then be sent twice.
const maxDepositBytes = 8 << 20

// errDepositsHeldUp rejects a transaction whose deposits wait for a full link. Its effects must not go
// through the sequencer instead.
var errDepositsHeldUp = clientError(&rangepb.Error{Kind: rangepb.Busy, Err: deposit.ErrLinkFull})

// depositors returns the indexes of the participants whose effects are to be deposited. It counts
// the other large effects as fallbacks.
func (r *Router) depositors(commit *placementpb.TxnCommit) (indexes []int) {
	counts := &r.counters
	for i, p := range commit.Participants {
		switch size := len(p.Effects); {
		case size < r.cfg.DepositBytes:
		case len(commit.Revokes) > 0 || mvcc.MayHaveSpan(p.Effects):
			counts.add(&counts.DepositFallbacks.Delete, 1)
		case size > maxDepositBytes:
			counts.add(&counts.DepositFallbacks.TooLarge, 1)
		default:
			indexes = append(indexes, i)
		}
	}
	return indexes
}

// deposit replaces the large effects of a commit with references, so that they bypass the sequencer's
// node (R7). After a failure, or too long a wait, the commit keeps those effects. After an error it must
// not be sent: the caller has left, or there is an overload.
func (x *transaction) deposit(commit *placementpb.TxnCommit) error {
	indexes := x.r.depositors(commit)
	if len(indexes) == 0 {
		return x.t.err()
	}
	tooLate := func() error {
		if x.late.Load() {
			return errDepositsHeldUp
		}
		return nil
	}
	err := x.t.unless(tooLate, func() error { return x.r.deposit(x.t, commit, indexes, x.pieces) })
	if errors.Is(err, errDepositsHeldUp) {
		x.r.counters.add(&x.r.counters.RejectedDeposits, len(indexes))
		return err
	}
	if err = x.t.err(); err != nil {
		x.abort()
	}
	return err
}

// depositAnswer is the answer to the deposit of the participant with an index. If giveUp is set, it ends the
// wait instead, and that is the counter for the deposits without an answer.
type depositAnswer struct {
	index  int
	err    error
	giveUp *uint64
}

// deposit sends the deposits of some participants, and waits for them. pieces are the latched keys of all.
func (r *Router) deposit(t *task, commit *placementpb.TxnCommit, indexes []int, pieces []rangepb.Piece) error {
	counts, owner := &r.counters, deposit.OwnerOf(commit.Owner)
	counts.add(&counts.Deposits, len(indexes))
	answers := &inbox[depositAnswer]{t: t}
	stop := r.cfg.After(depositTimeouts*r.cfg.ElectionTimeout, func() { answers.put(depositAnswer{giveUp: &counts.DepositFallbacks.Timeout}) })
	defer stop()
	for _, i := range indexes {
		p := commit.Participants[i]
		call := r.outages.begin(p.RangeId, 0, func() { answers.put(depositAnswer{giveUp: &counts.DepositFallbacks.Unavailable}) })
		request := &rangepb.DepositRequest{
			RangeId: p.RangeId, Term: p.Term, Session: p.Session, Effects: p.Effects,
			OwnerNode: owner.Node, OwnerSession: owner.Session, OwnerNumber: owner.Number,
		}
		cancel := r.cfg.Peers.Deposit(request, func(err error) {
			if err != nil {
				err = &rangepb.Error{Kind: rangepb.Dropped, RangeID: p.RangeId, Err: err}
			}
			r.outages.end(call, err)
			answers.put(depositAnswer{index: i, err: err})
		})
		defer cancel()
	}
	failed := 0
	for open := len(indexes); open > 0; open-- {
		switch a, err := answers.next(); {
		case err != nil:
			return err
		case errors.Is(a.err, deposit.ErrLinkFull):
			return errDepositsHeldUp
		case a.giveUp != nil:
			counts.add(a.giveUp, open)
			counts.add(&counts.DepositFallbacks.Failed, failed)
			return nil
		case a.err != nil:
			failed++
		default:
			commit.Participants[a.index].Effects = deposit.Reference{Owner: owner, Span: pieces[a.index].Span()}.Encode()
		}
	}
	counts.add(&counts.DepositFallbacks.Failed, failed)
	return nil
}
