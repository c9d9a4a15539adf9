package replica

import (
	"slices"

	"github.com/hawser-kv/hawser/internal/deposit"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// request is a write or a latch from its arrival to its answer (a latch: to
// its release).
type request struct {
	ticket
	prev, next *request // in requests.live, in the order of arrival

	write *Write // or
	latch *Latch

	stage stage
	bytes int
	// arrived is the tick of arrival, or of the grant of a latch or the last
	// question about its owner.
	arrived uint64

	// A write, or a latch's deposit, came at the tick heldSince, and had waited elsewhere for earlierTicks.
	heldSince    uint64
	earlierTicks int
	// held is set while it waits for the link, unless it has gone: see awaitsLink.
	held bool

	// A write.
	result *mvcc.Result
	seq    uint64 // of its grant
	// charged is what counts as in flight from the evaluation to the grant: the
	// effects may be much larger than the request.
	charged int

	// A latch.
	owner    deposit.Owner
	after    int64  // revision to be applied before it is given
	afterSeq uint64 // the same for a proposal
	e        uint64 // epoch of the sequencer under which it was given
	// deposit is the one that was proposed under it, or nil.
	deposit         *deposit.Request
	depositAnswered bool
}

// stage is how far a request has come.
type stage uint8

const (
	// stageWaiting: behind others in the conflict table, or held for the link, or early, or free and
	// not yet evaluated.
	stageWaiting stage = iota
	// stageSettling: a latch that waits until what touches its spans is applied.
	stageSettling
	// stageLatched: a latch that is given.
	stageLatched
	// stageAsked: a write that is evaluated and waits for its grant.
	stageAsked
	// stageGranted: a write that has its revision and is not proposed yet.
	stageGranted
	// stageProposed: a write in raft's hands: its fate is not known.
	stageProposed
	// stageGone: a request that is answered. It may still hold its place in the queue for
	// a grant.
	stageGone
)

func newWriteRequest(w *Write) *request {
	q := &request{write: w, bytes: requestOverhead + int(w.Req.Class().Bytes)}
	q.ticket.owner = q
	q.accesses = w.Req.Spans()
	return q
}

func newLatchRequest(l *Latch) *request {
	q := &request{latch: l, owner: deposit.OwnerOf(l.Owner), bytes: requestOverhead}
	q.ticket.owner = q
	q.accesses = slices.Clone(l.Spans) // A given latch outlives its call.
	for i := range l.Spans {
		q.bytes += len(l.Spans[i].Start) + len(l.Spans[i].End)
	}
	return q
}

// requestOverhead is what a request costs in memory beyond its bytes.
const requestOverhead = 256

// within reports that everything the request touches lies in the span.
func (q *request) within(s rangepb.Span) bool {
	return !slices.ContainsFunc(q.accesses, func(a mvcc.Access) bool { return !s.Covers(rangepb.Span{Start: a.Start, End: a.End}) })
}

// epoch is the epoch that the sender of the request named.
func (q *request) epoch() uint64 {
	if q.latch != nil {
		return q.latch.Epoch
	}
	return q.write.Epoch
}
