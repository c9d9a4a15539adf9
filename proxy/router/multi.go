package router

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"

	"github.com/hawser-kv/hawser/internal/deposit"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/proxy/txn"
	"github.com/hawser-kv/hawser/stages"
)

// multi drives one attempt of a transaction over several ranges: it performs
// the actions of the coordinator and feeds the results back (R7).
type multi struct {
	o *write
	// coord is guarded by write.mu: results come from ranges, the sequencer (S) and the caller.
	coord *txn.Coordinator
	// pieces are the ranges in key order, like the coordinator's participants.
	pieces []rangepb.Piece
	// result is the evaluation; written and read on Exec's goroutine.
	result *mvcc.Result
	// spans of the result count as under way until S has answered the commit, or none
	// was sent; of Exec's goroutine.
	spans int64
	// latching are the ranges whose latch is requested and not answered. over says that the
	// attempt has ended, or the caller has left. Both are guarded by write.mu.
	latching map[uint64]struct{}
	over     bool
	// overloaded is set if the attempt was given up because of a full link.
	overloaded atomic.Bool
}

// coordinate begins an attempt, unless the write has ended or its deadline has passed.
func (o *write) coordinate() {
	o.req.Stages.Enter(stages.Queue)
	parts, pieces := o.dir.participants(o.spans)
	m := &multi{
		o:        o,
		coord:    txn.New(o.newOwner(), parts),
		pieces:   pieces,
		latching: map[uint64]struct{}{},
	}
	o.mu.Lock()
	if o.mu.ended || o.mu.late {
		o.mu.Unlock()
		o.finish(nil, errNoTimeLeft)
		return
	}
	o.mu.multi, o.mu.read = m, nil
	if o.coordinated == 0 {
		o.startDeadline()
	}
	o.mu.Unlock()
	o.r.counters.transactions.Add(1)
	if o.coordinated++; o.coordinated == 1 {
		o.age = o.r.answered.Load() + 1
	}
	if peers := o.r.cfg.Peers; peers != nil && !o.ordered && len(parts) > 1 {
		// On this node key order costs no round trip, and a conflict no second attempt.
		if _, here := peers.CommonLeader(rangeIDs(pieces)); !here {
			o.ordered = true
			m.latchAll()
			return
		}
	}
	if o.usesAge(len(parts)) {
		o.deferReshaping(parts)
		m.latchByAge()
		return
	}
	o.r.wakeAll(parts)
	m.step(m.coord.Start)
}

// wakeAll wakes the ranges of a transaction side by side (R7): latched one after
// the other, each that sleeps would wait for its own election and registration.
// The first is asked for its latch at once.
func (r *Router) wakeAll(parts []txn.Participant) {
	for i := 1; i < len(parts); i++ {
		r.cfg.Ranges.Wake(parts[i].RangeID)
	}
}

// participants divides spans over the ranges, for the coordinator and for the
// view of what it has latched: the same ranges in the same order.
func (d *Directory) participants(spans []mvcc.Access) ([]txn.Participant, []rangepb.Piece) {
	cut := d.cut(spans)
	parts, pieces := make([]txn.Participant, len(cut)), make([]rangepb.Piece, len(cut))
	for i, p := range cut {
		r := p.desc
		whole := r.Span()
		parts[i] = txn.Participant{RangeID: r.RangeId, Epoch: r.Epoch, Start: whole.Start, End: whole.End, Spans: p.spans}
		pieces[i] = pieceOf(r, p.spans)
	}
	return parts, pieces
}

// step feeds the coordinator and performs what it wants, without the lock: the
// answers may come inline.
func (m *multi) step(feed func() []txn.Action) {
	m.o.mu.Lock()
	acts := feed()
	m.o.mu.Unlock()
	for _, a := range acts {
		m.perform(a)
	}
}

func (m *multi) perform(a txn.Action) {
	cfg := &m.o.r.cfg
	switch a.Kind {
	case txn.ActLatch:
		p := a.Participant
		m.o.hold()
		m.setLatching(p.RangeID, true)
		m.latch(p, m.requester(a.Index > 0), func(l rangepb.LatchAnswer) {
			m.setLatching(p.RangeID, false)
			m.o.letGo()
			m.latched(a.Index, l)
		})
		m.withdrawLatches() // the caller may have left before the request existed
	case txn.ActRecut:
		m.recut(a.Participant, a.Index, a.Recut)
	case txn.ActEvaluate:
		m.o.exec(m.evaluate)
	case txn.ActCommit:
		m.commit(a.Commit)
	case txn.ActUnlatch:
		cfg.Ranges.Unlatch(a.Participant.RangeID, m.coord.Owner())
	case txn.ActAbort:
		cfg.Sequencer.Abort(m.coord.Owner())
	case txn.ActEnd:
		m.o.mu.Lock()
		m.over = true
		m.o.mu.Unlock()
		m.withdrawLatches()
		m.ended(a.Outcome)
	}
}

// commit deposits the large effects of a commit, and sends it to the sequencer.
func (m *multi) commit(c *placementpb.TxnCommit) {
	o := m.o
	o.hold()
	o.req.Stages.Enter(stages.Replication)
	c.Permit = o.req.Permit
	spans := m.spans
	m.spans = 0
	if o.revoke != nil {
		c.Revokes, c.Frees = o.revoke.leases, true
	}
	decided := func(res *placementpb.TxnResult, err error) {
		o.letGo()
		o.r.giveSpans(spans)
		m.step(func() []txn.Action { return m.coord.Decided(res, err) })
	}
	send := func() {
		try := o.call.begin()
		o.call.made(try, o.r.cfg.Sequencer.Commit(c, decided))
	}
	depositors := o.r.depositors(c)
	if len(depositors) == 0 {
		send()
		return
	}
	d := &depositing{r: o.r, commit: c, then: func(overloaded bool) {
		o.mu.Lock()
		left := m.over
		o.mu.Unlock()
		m.overloaded.Store(overloaded)
		if left || overloaded { // A commit that is never sent is as good as refused, so its latches are given back.
			decided(&placementpb.TxnResult{Refused: true, Reason: placementpb.RefusalReason_REFUSAL_REASON_ABORTED}, nil)
			return
		}
		send()
	}}
	try := o.call.begin()
	o.mu.Lock()
	o.mu.depositing = d
	o.mu.Unlock()
	d.start(depositors, m.pieces)
	o.call.made(try, d.end)
}

// requester returns the owner for a latch request, with the fields that only such requests have.
// holds says that the attempt has other latches.
func (m *multi) requester(holds bool) *placementpb.TxnID {
	id := m.coord.Owner()
	return &placementpb.TxnID{NodeId: id.GetNodeId(), Session: id.GetSession(), Number: id.GetNumber(), System: m.o.isExpiry(), Holds: holds}
}

// latch requests the latch of a participant. If its range is or turns out to be unavailable, the
// attempt ends, and so releases its other latches.
func (m *multi) latch(p *txn.Participant, owner *placementpb.TxnID, done func(rangepb.LatchAnswer)) {
	r := m.o.r
	if r.outages.refusesLatches(p.RangeID) {
		done(rangepb.LatchAnswer{Err: &rangepb.Error{Kind: rangepb.Dropped, RangeID: p.RangeID}})
		return
	}
	call := r.outages.begin(p.RangeID, 0, m.giveUp)
	r.cfg.Ranges.Latch(p.RangeID, p.Epoch, owner, p.Spans, func(l rangepb.LatchAnswer) {
		r.outages.end(call, l.Err)
		done(l)
	})
}

// giveUp releases the latches of an attempt that has not obtained all of them, and starts over.
func (m *multi) giveUp() {
	m.step(func() []txn.Action { return m.coord.GiveUp(&rangepb.Error{Kind: rangepb.Dropped}) })
}

// cancel ends the attempt for a caller who has left.
func (m *multi) cancel() {
	m.step(func() []txn.Action {
		m.over = true
		return m.coord.Cancel()
	})
	m.withdrawLatches()
}

// cancelBeforeCommit cancels a coordinated write unless its commit may have been sent. It
// reports whether it has, in which case the write has no effect.
func (o *write) cancelBeforeCommit() (cancelled bool) {
	o.mu.Lock()
	m := o.mu.multi
	o.mu.Unlock()
	if m == nil {
		return false
	}
	m.step(func() []txn.Action {
		if cancelled = m.coord.BeforeCommit(); !cancelled {
			return nil
		}
		m.over = true
		return m.coord.Cancel()
	})
	return cancelled
}

func (m *multi) setLatching(rangeID uint64, is bool) {
	m.o.mu.Lock()
	defer m.o.mu.Unlock()
	if is {
		m.latching[rangeID] = struct{}{}
	} else {
		delete(m.latching, rangeID)
	}
}

func (m *multi) latched(index int, l rangepb.LatchAnswer) {
	latch := m.noteLatch(index, l)
	m.step(func() []txn.Action { return m.coord.Latched(latch) })
}

// noteLatch learns from a leader's answer, and returns it for the coordinator.
func (m *multi) noteLatch(index int, l rangepb.LatchAnswer) txn.Latch {
	if l.Err == nil {
		m.pieces[index].Resolve, m.pieces[index].Heads = l.Resolved, l.Heads
		return txn.Latch{Term: l.Term, Session: l.Session}
	}
	var re *rangepb.Error
	if errors.As(l.Err, &re) {
		m.o.r.learn(re.Descriptors)
	}
	if isSentBack(l.Err) {
		m.o.takeTurn()
	}
	return txn.Latch{Err: l.Err, Refusal: latchRefusal(l.Err)}
}

// latchRefusal: a latch that was not taken has changed nothing, whatever the
// reason.
func latchRefusal(err error) txn.Refusal {
	var re *rangepb.Error
	switch {
	case errors.As(err, &re) && re.Kind == rangepb.Stale:
		return txn.Stale
	case passes(err) || re != nil && re.Kind == rangepb.Unknown:
		return txn.Passing
	}
	return txn.Final
}

// recut looks up the ranges again that a stale participant and those after it cover. It
// waits until the directory has something newer in their place, or for the backoff of the
// try: the participant may only be late to begin on its node.
func (m *multi) recut(p *txn.Participant, index, try int) {
	newer := func(d *Directory) bool {
		r := d.Lookup(p.Start)
		return r.RangeId != p.RangeID || r.Epoch > p.Epoch
	}
	m.o.r.counters.transactionRecuts.Add(1)
	m.o.r.retryWhen(newer, try, func() {
		m.o.dir = m.o.r.dir.Load()
		parts, pieces := m.o.dir.participants(from(p.Start, m.o.spans))
		m.pieces = slices.Concat(m.pieces[:index], pieces)
		m.o.r.wakeAll(parts)
		m.step(func() []txn.Action { return m.coord.Recut(parts) })
	})
}

// from returns the part of the spans at and above key.
func from(key []byte, spans []mvcc.Access) (out []mvcc.Access) {
	for _, s := range spans {
		if s.End != nil && bytes.Compare(s.End, key) <= 0 {
			continue
		}
		if bytes.Compare(s.Start, key) < 0 {
			s.Start = key
		}
		out = append(out, s)
	}
	return out
}

// evaluate runs on Exec's goroutine, on the committed values under the latches.
func (m *multi) evaluate() {
	m.o.req.Stages.Enter(stages.Read)
	steps, err := m.evaluateLatched()
	retry := passes(err) || m.o.revoke != nil || errors.Is(err, errManySpans) || errors.Is(err, errAskAgain)
	m.step(func() []txn.Action { return m.coord.Evaluated(steps, err, retry) })
	m.o.r.giveSpans(m.spans) // no commit was sent
	m.spans = 0
}

// evaluateLatched returns the effects of each step.
func (m *multi) evaluateLatched() (steps [][]mvcc.Effect, err error) {
	v, err := m.o.r.cfg.Ranges.View(Newest, m.pieces)
	if err != nil {
		return nil, err
	}
	defer v.Close()
	prefetchFor(v, m.o.req, m.o.spans)
	m.o.share.again()
	switch {
	case m.o.revoke != nil:
		steps, err = m.o.revoke.evaluate(v, m.o.r.cfg.SpanKeys, m.o.spans)
	case m.o.point.Revision == 0: // no explicit revisions
		m.result, err = mvcc.Evaluate(v, m.o.req, m.o.env())
	default:
		m.result, err = evaluate(m.o.point, v, m.o.req, m.o.env())
	}
	if err != nil {
		return nil, err
	}
	if m.result != nil {
		steps = [][]mvcc.Effect{m.result.Effects}
	}
	starts := m.starts()
	for i := range steps {
		if steps[i], err = mvcc.CutSpans(v, steps[i], starts); err != nil {
			return nil, err
		}
		mvcc.Compress(steps[i])
	}
	if m.result != nil {
		m.result.Effects = steps[0]
	}
	if !deletesSpans(steps) { // it need not ask who its client is
		return steps, nil
	}
	if m.spans, err = m.o.r.takeSpans(steps, m.o.maxPendingSpans()); err != nil {
		return nil, err
	}
	m.o.r.spanOwners.add(m.o.principal(), m.spans, m.o.r.cfg.MaxPendingSpans)
	return steps, nil
}

// starts returns the first keys of the participants, ascending.
func (m *multi) starts() (keys [][]byte) {
	m.o.mu.Lock()
	defer m.o.mu.Unlock()
	for _, p := range m.coord.Participants() {
		keys = append(keys, p.Start)
	}
	return keys
}

// ended goes on after the attempt.
func (m *multi) ended(out txn.Outcome) {
	if m.o.revoke != nil {
		m.o.revokeEnded(out)
		return
	}
	switch out.Verdict {
	case txn.Committed:
		m.o.finishAt(m.result, out.Revision)
	case txn.NothingToDo:
		m.o.asRead()
	case txn.Again:
		if m.overloaded.Load() {
			m.o.finish(nil, clientError(&rangepb.Error{Kind: rangepb.Busy, Err: deposit.ErrLinkFull}))
			return
		}
		if errors.Is(out.Err, errManySpans) { // its latches are given back
			m.o.waitForSpans()
			return
		}
		m.o.r.counters.transactionRetries.Add(1)
		m.o.again(out.Err)
	case txn.Refused:
		if errors.Is(out.Err, errNoRoom) { // its latches are given back
			m.o.waitForRoom()
			return
		}
		if errors.Is(out.Err, mvcc.ErrLeaseNotFound) {
			// Of a lease that a put keeps, not names, the key is about to go: S's word
			// on both at one revision decides.
			m.o.asRead()
			return
		}
		err := clientError(out.Err)
		if reason, ok := txn.IsRefusal(err); ok && reason == placementpb.RefusalReason_REFUSAL_REASON_NO_SPACE {
			err = fmt.Errorf("%w (%w)", ErrNoSpace, err)
		} else if ok && reason == placementpb.RefusalReason_REFUSAL_REASON_STALE_PERMIT {
			err = fmt.Errorf("%w (%w)", ErrStalePermit, err)
		}
		m.o.finish(nil, err)
	case txn.Unknown:
		m.o.finish(nil, fmt.Errorf("%w (%w)", ErrUnknownFate, out.Err))
	}
}
