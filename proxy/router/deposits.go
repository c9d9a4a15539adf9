package router

import (
	"errors"
	"sync"
	"sync/atomic"

	"github.com/hawser-kv/hawser/internal/deposit"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/depositpb"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// A commit waits for its deposits for depositTimeouts election timeouts. A leader with a full link answers
// after two, and none has the owner of a latch aborted before four.
const depositTimeouts = 3

// maxDepositBytes is far above the default limit of a request. Larger effects might outlast that wait,
// and would then be sent twice.
const maxDepositBytes = 8 << 20

// depositing replaces the large effects of a commit with references, so that they bypass the sequencer's
// node (R7). After a failure, or too long a wait, the commit keeps those effects, unless overload was the cause.
type depositing struct {
	r      *Router
	commit *placementpb.TxnCommit
	// then is called once, when the commit no longer changes. If overloaded is set, it must not be sent.
	then func(overloaded bool)

	mu sync.Mutex
	// Of the deposits that were sent, open have no answer and failed have an error. cleanups run at the end.
	sent, open, failed int
	cleanups           []func()
	ended, overloaded  bool
}

// depositCounters are the counters of Stats that concern deposits.
type depositCounters struct {
	sent, rejected atomic.Uint64
	// The fallbacks, by reason.
	failed, timeout, unavailable, tooLarge, deletes atomic.Uint64
}

func (c *depositCounters) fill(s *Stats) {
	s.Deposits = c.sent.Load()
	s.RejectedDeposits = c.rejected.Load()
	f := &s.DepositFallbacks
	f.Failed = c.failed.Load()
	f.Timeout = c.timeout.Load()
	f.Unavailable = c.unavailable.Load()
	f.TooLarge = c.tooLarge.Load()
	f.Delete = c.deletes.Load()
}

// depositors returns the indexes of the participants whose effects are to be deposited. It counts
// the other large effects as fallbacks.
func (r *Router) depositors(commit *placementpb.TxnCommit) (indexes []int) {
	cfg := &r.cfg
	if cfg.Deposit == nil {
		return nil
	}
	counts := &r.counters.deposits
	for i, p := range commit.Participants {
		switch size := len(p.Effects); {
		case size < cfg.DepositBytes:
		case len(commit.Revokes) > 0 || mvcc.MayHaveSpan(p.Effects):
			counts.deletes.Add(1)
		case size > maxDepositBytes:
			counts.tooLarge.Add(1)
		default:
			indexes = append(indexes, i)
		}
	}
	return indexes
}

// start sends the deposits of some participants. pieces are the latched keys of all of them.
func (d *depositing) start(indexes []int, pieces []rangepb.Piece) {
	d.sent, d.open = len(indexes), len(indexes)
	counts := &d.r.counters.deposits
	counts.sent.Add(uint64(d.sent))
	d.atEnd(d.r.cfg.After(depositTimeouts*d.r.cfg.ElectionTimeout, func() { d.endAs(&counts.timeout) }))
	owner := deposit.OwnerOf(d.commit.Owner)
	for _, i := range indexes {
		p, reference := d.commit.Participants[i], deposit.Reference{Owner: owner, Span: pieces[i].Span()}
		call := d.r.outages.begin(p.RangeId, 0, func() { d.endAs(&counts.unavailable) })
		request := &depositpb.DepositRequest{
			RangeId: p.RangeId, Term: p.Term, Session: p.Session, Effects: p.Effects,
			OwnerNode: owner.Node, OwnerSession: owner.Session, OwnerNumber: owner.Number,
		}
		d.atEnd(d.r.cfg.Deposit(request, func(err error) {
			if err != nil {
				err = &rangepb.Error{Kind: rangepb.Dropped, RangeID: p.RangeId, Err: err}
			}
			d.r.outages.end(call, err)
			d.answered(p, reference, err)
		}))
	}
}

// answered takes the answer to one deposit, and ends the wait if no other matters.
func (d *depositing) answered(p *placementpb.Participant, reference deposit.Reference, err error) {
	if errors.Is(err, deposit.ErrLinkFull) {
		d.giveUp()
		return
	}
	d.mu.Lock()
	if err == nil && !d.ended {
		p.Effects = reference.Encode()
	}
	if err != nil {
		d.failed++
	}
	d.open--
	last := d.open == 0
	d.mu.Unlock()
	if last {
		d.endAs(&d.r.counters.deposits.failed)
	}
}

// giveUp ends the wait, and fails the transaction as overloaded.
func (d *depositing) giveUp() {
	d.mu.Lock()
	d.overloaded = true
	d.mu.Unlock()
	d.end()
}

// atEnd has f called at the end, or now if that has come.
func (d *depositing) atEnd(f func()) {
	d.mu.Lock()
	ended := d.ended
	if !ended {
		d.cleanups = append(d.cleanups, f)
	}
	d.mu.Unlock()
	if ended {
		f()
	}
}

// end stops waiting for an attempt that is cancelled or overloaded, which is no fallback.
func (d *depositing) end() { d.endAs(nil) }

// endAs stops waiting. Only its first call has an effect. unanswered is the counter of fallbacks for the
// deposits without an answer, or nil if the commit will not be sent.
func (d *depositing) endAs(unanswered *atomic.Uint64) {
	d.mu.Lock()
	ended, cleanups, overloaded := d.ended, d.cleanups, d.overloaded
	open, failed := d.open, d.failed
	d.ended, d.cleanups = true, nil
	d.mu.Unlock()
	if ended {
		return
	}
	if counts := &d.r.counters.deposits; overloaded {
		counts.rejected.Add(uint64(d.sent))
	} else if unanswered != nil {
		counts.failed.Add(uint64(failed))
		unanswered.Add(uint64(open))
	}
	for _, f := range cleanups {
		f()
	}
	d.then(overloaded)
}
