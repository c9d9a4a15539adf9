package replica

import (
	"bytes"
	"errors"
	"fmt"
	"slices"

	"github.com/cockroachdb/pebble/v2"

	"github.com/hawser-kv/hawser/internal/deposit"
	"github.com/hawser-kv/hawser/internal/invariants"
	"github.com/hawser-kv/hawser/mvcc"
)

// A deposit holds a transaction's effects in this range until their decision, which then carries only a
// reference (R7). It enters the log under its owner's latch, and ends with the decision or a discard.

// depositChange is what a proposed command does to the range's deposits.
type depositChange struct {
	deposit.Deposit
	// latch is that of the owner if the command makes the deposit, and nil if it ends it.
	latch *request
}

func (c *depositChange) applyTo(s *deposit.Set) {
	if c.latch != nil {
		s.Add(c.Deposit)
	} else {
		s.Remove(c.Owner)
	}
}

var errLatchEnded = fmt.Errorf("%w: the latch of a deposit has ended", ErrDropped)

// handleDeposit proposes a deposit once the link allows it. It is answered when it is visible, or when its latch ends.
// released says that it has waited for the link already.
func (l *leader) handleDeposit(r *deposit.Request, released bool) {
	q := l.requests.givenLatch(r.Owner)
	if err := l.checkDeposit(q, r); err != nil {
		r.Refuse(err)
		return
	}
	q.deposit = r
	q.heldSince = l.tick
	if !released {
		l.askLink(q)
	}
	if q.awaitsLink() {
		return
	}
	d := deposit.Deposit{Owner: r.Owner, Epoch: q.e, Effects: r.Effects}
	l.proposals.stage(command{kind: commandDeposit, revision: l.proposals.revision, deposit: d}, proposed{deposit: &depositChange{d, q}})
}

// checkDeposit says why a deposit cannot be made under a latch, which may be nil.
func (l *leader) checkDeposit(q *request, r *deposit.Request) error {
	// The sequencer checks only the latch that the commit names, so no other of the owner will do.
	if q == nil || r.Term != l.term || r.Session != l.reg.session || q.e != l.reg.e || q.latch.Epoch != l.proposals.desc.Epoch {
		return errLatchEnded
	}
	if _, ok := l.proposals.deposits.Get(r.Owner); ok || q.deposit != nil {
		return fmt.Errorf("%w: a second deposit of owner %v", ErrDropped, r.Owner)
	}
	if l.transfer.phase >= transferDraining {
		return fmt.Errorf("%w: the leadership is being transferred", ErrDropped)
	}
	if l.proposals.deposits.Bytes()+len(r.Effects) > min(l.limits.MaxQueuedBytes, deposit.MaxBytes) {
		return ErrTooManyRequests
	}
	effects, err := l.work.decode(r.Effects)
	if err != nil {
		return err
	}
	// A span deletion reads the engine, which its entry must show without the deposit (NeedsCommitted).
	span := l.proposals.desc.Span()
	if len(effects) == 0 || slices.ContainsFunc(effects, func(e mvcc.Effect) bool { return e.IsSpan() || !span.Contains(e.Key) }) {
		return fmt.Errorf("%w: the effects are not those of single keys in range %d", deposit.ErrMalformed, l.rangeID)
	}
	return nil
}

// answerDeposit answers the deposit of a latch, unless there is none or it has its answer.
func (q *request) answerDeposit(err error) {
	if q.deposit != nil && !q.depositAnswered {
		q.depositAnswered = true
		q.deposit.Done(err)
	}
}

// discardDeposits ends the deposits that can no longer be decided. Under an open registration, a latch
// ends without its decision in the log only if no decision will come. A later sequencer's deposits stay:
// this one is deposed then, and knows nothing of their fate.
func (l *leader) discardDeposits() {
	if l.reg.phase != regOpen {
		return
	}
	for _, owner := range l.requests.unlatched {
		d, ok := l.proposals.deposits.Get(owner)
		if ok && d.Epoch <= l.reg.e && l.requests.givenLatch(owner) == nil {
			end := deposit.Deposit{Owner: owner}
			l.proposals.stage(command{kind: commandDiscard, revision: l.proposals.revision, deposit: end}, proposed{deposit: &depositChange{Deposit: end}})
		}
	}
	l.requests.unlatched = l.requests.unlatched[:0]
}

// decidedEffects returns the encoded effects of a decided step, and the end of its deposit if it has one.
func (p *proposals) decidedEffects(encoded []byte) (effects []byte, end *depositChange, err error) {
	if !deposit.IsReference(encoded) {
		return encoded, nil, nil
	}
	d, err := p.deposits.Resolve(encoded)
	return d.Effects, &depositChange{Deposit: deposit.Deposit{Owner: d.Owner}}, err
}

// loadDeposits reads the rows of the replica's deposits.
func (a *applier) loadDeposits() (err error) {
	a.deposits, err = deposit.Load(a.db, a.staged.desc.RangeId)
	if errors.Is(err, deposit.ErrMalformed) {
		return fmt.Errorf("%w: %w", ErrCorrupt, err)
	}
	return err
}

// decodeEffects decodes what a command of a term writes, unless this replica has evaluated it. A reference is resolved here, before its entry is applied:
// the deposit was committed before its transaction was, so it is in an earlier entry.
func (a *applier) decodeEffects(c *command, term uint64) (err error) {
	if c.kind == commandWrite && !a.staged.clipped {
		c.decoded = a.own.compressedPuts(term, c.revision)
		if c.decoded != nil {
			a.work.expect(mvcc.EffectsWeight(c.decoded))
			if invariants.Enabled {
				verifyOwnEffects(c.effects, c.decoded)
			}
			return nil
		}
	}
	encoded := c.effects
	if c.kind == commandTxn && deposit.IsReference(encoded) {
		if c.deposit, err = a.deposits.Resolve(encoded); err != nil {
			return err
		}
		encoded = c.deposit.Effects
	}
	c.decoded, err = a.work.decode(encoded)
	if invariants.Enabled && err == nil && c.kind == commandTxn {
		verifyReference(c.effects, c.decoded)
	}
	return err
}

func (a *applier) addDeposit(b *pebble.Batch, d deposit.Deposit) error {
	if invariants.Enabled {
		verifyFirstDeposit(&a.deposits, d)
	}
	d.Effects = bytes.Clone(d.Effects) // It would keep its whole entry in memory.
	a.deposits.Add(d)
	return deposit.WriteRow(b, a.staged.desc.RangeId, d)
}

func (a *applier) endDeposit(b *pebble.Batch, owner deposit.Owner) error {
	a.deposits.Remove(owner)
	return deposit.DeleteRow(b, a.staged.desc.RangeId, owner)
}
