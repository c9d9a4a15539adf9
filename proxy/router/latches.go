package router

import (
	"bytes"
	"errors"
	"slices"

	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/proxy/txn"
)

const (
	// orderedAttempts is how often a narrow write begins again before it uses its age, so that wide ones
	// cannot starve it. Each write with an age may make others begin again, so few must get that far.
	orderedAttempts = 8
	// maxRecuts bounds how often in a row a place is refused as stale before the latches that are held
	// are given back. With doubling pauses, others wait for them for some tenths of a second.
	maxRecuts = 8
)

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

// latchAll takes the latches of all participants, in one of the three orders of R7.
func (x *transaction) latchAll() error {
	c, n := &x.contention, len(x.parts)
	if c.attempts++; c.attempts == 1 {
		c.age = x.r.answered.Load() + 1
	}
	if peers := x.r.cfg.Peers; peers != nil && !c.hurried && n > 1 {
		// On this node key order costs no round trip, and a conflict no second attempt.
		if _, here := peers.CommonLeader(rangeIDs(x.pieces)); !here {
			c.hurried = true
			return x.latchAtOnce()
		}
	}
	if n > 1 && (n > x.r.cfg.WideRanges || c.attempts > orderedAttempts) {
		return x.latchByAge()
	}
	return x.latchInOrder()
}

// latchAtOnce requests all latches at once. Leaders reject a request that would have to wait.
func (x *transaction) latchAtOnce() error {
	owner := x.requester(false)
	owner.NoWait = true
	return x.latch(0, len(x.parts), owner)
}

// latchByAge waits for the first latch, and then for all others at once. Transactions over the
// same keys thus queue at the first, where nobody has to yield.
func (x *transaction) latchByAge() error {
	x.deferReshaping(x.parts)
	first, others := x.requester(false), x.requester(true)
	first.Age, others.Age = x.contention.age, x.contention.age
	if err := x.latch(0, 1, first); err != nil {
		return err
	}
	return x.latch(1, len(x.parts), others)
}

// latchInOrder latches one range after the other in key order, so two such transactions never wait for
// each other. A range that was split before its latch is replaced, and the latches that are held stay. So
// splits ahead cannot starve a wide transaction. A split behind makes the sequencer refuse the commit,
// which is rare because splits wait for latches (split.go).
func (x *transaction) latchInOrder() error {
	x.r.wakeAll(x.parts)
	for i, recuts := 0, 0; i < len(x.parts); {
		err := x.latch(i, i+1, x.requester(i > 0))
		switch {
		case err == nil:
			i, recuts = i+1, 0
		case isSentBack(err) && recuts < maxRecuts:
			recuts++
			if err := x.recut(i, recuts); err != nil {
				return err
			}
		default:
			return err
		}
	}
	return nil
}

// wakeAll wakes the ranges of a transaction side by side (R7): latched one after
// the other, each that sleeps would wait for its own election and registration.
// The first is asked for its latch at once.
func (r *Router) wakeAll(parts []txn.Participant) {
	for i := 1; i < len(parts); i++ {
		r.cfg.Ranges.Wake(parts[i].RangeID)
	}
}

// requester returns the owner for a latch request, with the fields that only such requests have.
// holds says that the attempt has other latches.
func (x *transaction) requester(holds bool) *placementpb.TxnID {
	id := x.owner
	return &placementpb.TxnID{NodeId: id.GetNodeId(), Session: id.GetSession(), Number: id.GetNumber(), System: x.origin.expiry, Holds: holds}
}

// latch requests the latches of parts[from:to] together, and waits until all are held or one is refused.
// After a refusal the owner must not ask the other ranges again: an unlatch that is still in flight could
// release the new latch.
func (x *transaction) latch(from, to int, owner *placementpb.TxnID) error {
	if err := x.t.err(); err != nil {
		return err
	}
	x.hold()
	x.unanswered.Store(int32(to - from))
	for i := from; i < to; i++ {
		x.request(i, owner)
	}
	for range to - from {
		a, err := x.answers.next()
		if err != nil {
			return err
		}
		x.note(a)
		// A latch that was not taken has changed nothing, even if its fate is unknown.
		if re, ok := errors.AsType[*rangepb.Error](a.Err); ok && (passes(re) || re.Kind == rangepb.Unknown) {
			return retry{a.Err}
		} else if a.Err != nil {
			return clientError(a.Err)
		}
	}
	return nil
}

// request asks for the latch of a participant. If its range is or turns out to be unavailable, the
// attempt ends, and so releases its other latches.
func (x *transaction) request(index int, owner *placementpb.TxnID) {
	r, p, spans := x.r, x.parts[index], x.spans
	x.latches[index] = latchRequested
	answered := func(a rangepb.LatchAnswer) {
		if x.unanswered.Add(-1) == 0 {
			x.letGo()
		}
		r.learnFrom(a.Err)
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
	r.cfg.Ranges.Latch(p.RangeID, p.Epoch, owner, p.Spans, func(a rangepb.LatchAnswer) {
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
			x.r.cfg.Ranges.Unlatch(x.parts[i].RangeID, x.owner)
		}
	}
	for i, state := range x.latches {
		if state == latchRequested {
			x.r.cfg.Ranges.Unlatch(x.parts[i].RangeID, x.owner)
		}
	}
}

// recut replaces a stale participant, and those after it, by the ranges that hold their keys now. It
// waits until the directory has something newer in their place, or for the backoff of the
// try: the participant may only be late to begin on its node.
func (x *transaction) recut(index, try int) error {
	stale := x.parts[index]
	x.r.counters.transactionRecuts.Add(1)
	err := x.r.awaitDirectory(x.t, try, func(d *Directory) bool {
		r := d.Lookup(stale.Start)
		return r.RangeId != stale.RangeID || r.Epoch > stale.Epoch
	})
	if err != nil {
		return err
	}
	x.dir = x.r.dir.Load()
	parts, pieces := x.dir.participants(from(stale.Start, x.spans))
	x.r.wakeAll(parts)
	if err := txn.CheckRecut(x.parts, index, parts); err != nil {
		return retry{err}
	}
	x.parts, x.pieces = append(x.parts[:index], parts...), append(x.pieces[:index], pieces...)
	x.latches = append(x.latches[:index], make([]latchState, len(parts))...)
	return nil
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
