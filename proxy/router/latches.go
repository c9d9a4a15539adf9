package router

import (
	"cmp"
	"slices"

	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// A write latches in key order while it has at most orderedRanges ranges, and for at most orderedAttempts
// attempts. It then uses its age, so that wide writes cannot starve it.
const (
	orderedRanges   = 16
	orderedAttempts = 8
)

// latchesAtOnce bounds the unanswered latch requests of a transaction. Each may wake a range, and
// thousands of elections at once would time out in each other's queues.
const latchesAtOnce = 256

// contention is what a write remembers of its transactions, to choose how the next one latches.
type contention struct {
	// attempts counts them, and age is the newest revision that this node had answered at the first, plus one.
	attempts int
	age      int64
	// hurried: it has tried to latch all ranges without waiting, and waits for them from now on.
	hurried bool
	// reshaped: a split or merge has made it start over. deferral is the id of its deferral, or 0.
	reshaped bool
	deferral uint64
}

type latchState uint8

const (
	notLatched latchState = iota
	latchRequested
	latchHeld
)

// latchAnswer is a leader's answer for the participant with an index.
type latchAnswer struct {
	index int
	rangepb.LatchAnswer
}

// latchAll takes the latches of all participants (R7). Unless this node leads them all, the first attempt
// asks for all at once, which also wakes quiesced ranges side by side, and leaders reject a request that would have
// to wait. Otherwise a narrow write latches in key order, in which no two make each other begin again.
// The others latch by age: they wait for the first latch, and then for all others at once.
func (x *transaction) latchAll() error {
	c, n := &x.contention, len(x.parts)
	c.age = cmp.Or(c.age, x.r.answered.Load()+1)
	c.attempts++
	first, others := x.requester(false), x.requester(true)
	if !c.hurried && n > 1 && !x.r.cfg.Peers.LeadsAll(rangeIDs(x.pieces)) {
		c.hurried, first.NoWait = true, true
		return x.latch(0, n, first)
	}
	if n == 1 || n <= orderedRanges && c.attempts <= orderedAttempts && !c.reshaped {
		err := x.latch(0, 1, first)
		for i := 1; i < n && err == nil; i++ {
			err = x.latch(i, i+1, others)
		}
		return err
	}
	x.deferReshaping(x.parts)
	first.Age, others.Age = c.age, c.age
	if err := x.latch(0, 1, first); err != nil {
		return err
	}
	return x.latch(1, n, others)
}

// requester returns the owner for a latch request, with the fields that only such requests have.
// holds says that the attempt has other latches.
func (x *transaction) requester(holds bool) *placementpb.TxnID {
	id := x.owner
	return &placementpb.TxnID{NodeId: id.GetNodeId(), Session: id.GetSession(), Number: id.GetNumber(), System: x.origin.expiry, Holds: holds}
}

// latch requests the latches of parts[from:to], up to latchesAtOnce at a time, and waits until all are held or one is refused.
// After a refusal the owner must not ask the other ranges again: an unlatch that is still in flight could
// release the new latch.
func (x *transaction) latch(from, to int, owner *placementpb.TxnID) error {
	if err := x.t.err(); err != nil {
		return err
	}
	x.hold()
	x.unanswered.Store(1)
	defer x.endHoldPart()
	next := from
	for answered := from; answered < to; answered++ {
		for ; next < min(answered+latchesAtOnce, to); next++ {
			x.request(next, owner)
		}
		a, err := x.answers.next()
		if err != nil {
			return err
		}
		x.note(a)
		// A latch that was not taken has changed nothing, even if its fate is unknown.
		if passes(a.Err) || rangepb.KindOf(a.Err) == rangepb.Unknown {
			return retry{a.Err}
		} else if a.Err != nil {
			return clientError(a.Err)
		}
	}
	return nil
}

// endHoldPart lets the write go once latch has returned, and all its requests are answered.
func (x *transaction) endHoldPart() {
	if x.unanswered.Add(-1) == 0 {
		x.letGo()
	}
}

// request asks for the latch of a participant. If its range is or turns out to be unavailable, the
// attempt ends, and so releases its other latches.
func (x *transaction) request(index int, owner *placementpb.TxnID) {
	r, p, spans := x.r, &x.pieces[index], x.spans
	x.latches[index] = latchRequested
	x.unanswered.Add(1)
	answered := func(a rangepb.LatchAnswer) {
		x.endHoldPart()
		x.takeTurnAfter(a.Err, spans)
		if !x.answers.put(latchAnswer{index, a}) && a.Err == nil { // The attempt is over.
			r.cfg.Ranges.Unlatch(p.RangeID, x.owner)
		}
	}
	if r.outages.refusesLatches(p.RangeID) {
		answered(rangepb.LatchAnswer{Err: &rangepb.Error{Kind: rangepb.Dropped, RangeID: p.RangeID}})
		return
	}
	call := r.outages.begin(p.RangeID, 0, func() {
		x.unavailable.Store(true)
		x.t.wake()
	})
	r.cfg.Ranges.Latch(p.RangeID, p.Epoch, owner, x.parts[index].Spans, func(a rangepb.LatchAnswer) {
		r.outages.end(call, a.Err)
		answered(a)
	})
}

// note records what an answer says of its latch.
func (x *transaction) note(a latchAnswer) {
	if a.Err != nil {
		x.latches[a.index] = notLatched
		return
	}
	x.latches[a.index] = latchHeld
	x.parts[a.index].Term, x.parts[a.index].Session = a.Term, a.Session
	x.pieces[a.index].Resolve, x.pieces[a.index].Heads = a.Resolved, a.Heads
}

// unlatch gives back the latches that are held, last first, and withdraws the unanswered requests.
func (x *transaction) unlatch() {
	for _, a := range x.answers.close() {
		x.note(a)
	}
	for i, state := range slices.Backward(x.latches) {
		if state == latchHeld {
			x.r.cfg.Ranges.Unlatch(x.pieces[i].RangeID, x.owner)
		}
	}
	for i, state := range x.latches {
		if state == latchRequested {
			x.r.cfg.Ranges.Unlatch(x.pieces[i].RangeID, x.owner)
		}
	}
}
