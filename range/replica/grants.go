package replica

import (
	"fmt"
	"slices"

	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/internal/access"
	"github.com/hawser-kv/hawser/internal/stages"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// grantQueue holds the writes of a leadership that wait for a revision, in the
// order of their seqs; all but the last unasked of them are asked for.
type grantQueue struct {
	queue   fifo[*request]
	unasked int
	nextSeq uint64
	// charged is the size of what the writes do, of all of them.
	charged int
}

// push adds a write whose effects weigh so much.
func (g *grantQueue) push(q *request, effects int) {
	q.stage = stageAsked
	q.seq = g.nextSeq
	g.nextSeq++
	g.queue.push(q)
	g.unasked++
	q.charged = q.bytes + effects
	g.charged += q.charged
}

// pop removes the first write.
func (g *grantQueue) pop() *request {
	q := g.queue.pop()
	g.charged -= q.charged
	return q
}

// take removes the write with a seq if it is the first. ok is false if the first has a
// lower seq, for which no grant has come. The write is nil if it is not in the queue.
func (g *grantQueue) take(seq uint64) (q *request, ok bool) {
	if g.queue.len() == 0 {
		return nil, true
	}
	switch first := (*g.queue.front()).seq; {
	case first < seq:
		return nil, false
	case first > seq:
		return nil, true
	}
	return g.pop(), true
}

// ask calls send for the writes that came since the last time: those that follow each other
// with permits of one auth revision share a message, in which each names the leases that it attaches keys to
// (R8), or that it puts nothing. Nearly always that is all of them; a permit that is stale
// refuses its message as a whole (R9). send fills in what is the range's.
func (g *grantQueue) ask(send func(*placementpb.GrantRequest)) {
	if g.unasked == 0 {
		return
	}
	all := g.queue.all()
	var now stages.Stamp
	for batch := all[len(all)-g.unasked:]; len(batch) > 0; {
		n, first := 1, batch[0].write.Req.Permit
		var others []uint64
		for ; n < len(batch) && access.PlainPermit(batch[n].write.Req.Permit) == access.PlainPermit(first); n++ {
			if p := batch[n].write.Req.Permit; p != first && p != batch[n-1].write.Req.Permit {
				others = append(others, p)
			}
		}
		r := &placementpb.GrantRequest{Seq: batch[0].seq, Count: uint32(n), Permit: first, OtherPermits: others}
		for i, q := range batch[:n] {
			q.timing().EnterAt(stages.StageGrant, &now)
			before := len(r.Leases)
			r.Leases = appendLeases(r.Leases, q)
			for range r.Leases[before:] {
				r.LeaseWrites = append(r.LeaseWrites, uint32(i))
			}
			if q.result != nil && mvcc.OnlyDelete(q.result.Effects) {
				r.Frees = append(r.Frees, uint32(i))
			}
		}
		send(r)
		batch = batch[n:]
	}
	g.unasked = 0
}

// appendLeases appends the leases that a write attaches keys to, each once.
func appendLeases(ids []int64, q *request) []int64 {
	if q.result == nil { // a pipelined put
		if id := q.write.Req.Put.Lease; id != 0 {
			ids = append(ids, id)
		}
		return ids
	}
	before := len(ids)
	for i := range q.result.Effects {
		if id := q.result.Effects[i].Lease; id != 0 && !slices.Contains(ids[before:], id) {
			ids = append(ids, id)
		}
	}
	return ids
}

// handleGrant gives revisions to the first writes of the queue.
func (l *leader) handleGrant(g *placementpb.Grant) {
	if l.reg.phase != regOpen || g.Term != l.term {
		// What the sequencer says of a range comes in order, so the revisions of the grant
		// are not above the r0 of the registration to come, whose Resolve ends them.
		return
	}
	if g.Seq < l.reg.firstSeq {
		l.handleLateGrant(g)
		return
	}
	next, refusals := g.First, g.Refusals
	var now stages.Stamp
	for i := range g.Count {
		seq := g.Seq + uint64(i)
		q, ok := l.grants.take(seq)
		if !ok {
			l.distrust("grants out of order", zap.Uint64("seq", seq), zap.Uint64("want", (*l.grants.queue.front()).seq))
			return
		}
		refused, reason := g.Refused, g.Reason
		if len(refusals) > 0 && refusals[0].Write == i {
			refused, reason = true, refusals[0].Reason
			refusals = refusals[1:]
		}
		if refused {
			// No revision was assigned to it, and those around it have theirs.
			if q != nil && q.stage == stageAsked {
				l.requests.refuse(q, grantRefusal(l.rangeID, reason))
			}
			continue
		}
		rev := next
		next++
		if rev <= l.proposals.revision {
			if q != nil && q.stage == stageAsked {
				l.requests.refuse(q, ErrDropped)
			}
			l.distrust("a granted revision does not grow (I1)", zap.Int64("granted", rev))
			return
		}
		if q != nil && q.stage == stageAsked && q.result == nil {
			l.evaluateWrite(l.proposals.overlay.Over(l.latest), q) // a pipelined put; a failure answers it
		}
		if q == nil || q.stage != stageAsked {
			// Nobody wants the revision any more: a Resolve takes its place in the log
			// (R4).
			l.proposals.stage(command{kind: commandResolve, revision: rev}, proposed{})
			continue
		}
		q.stage = stageGranted
		q.timing().EnterAt(stages.StageReplication, &now)
		l.proposals.stage(command{kind: commandWrite, revision: rev}, proposed{request: q})
		l.requests.conflicts.leave(&q.ticket)
	}
	if g.Refused && g.Reason == placementpb.RefusalReason_REFUSAL_REASON_NOT_REGISTERED {
		l.log.Warn("range leader lost its registration with the sequencer", zap.Stringer("state", l))
		l.dropRegistration()
		l.reg.notBefore = l.tick + 1
	}
}

// handleLateGrant takes a grant that was asked before the leader registered again
// under the same (e, T, session). The sequencer keeps requests that wait for the bound and
// answers registrations meanwhile, so its revisions may be above r0: nobody wants
// them any more, and they become Resolve (R4).
func (l *leader) handleLateGrant(g *placementpb.Grant) {
	granted := int64(g.Count) - int64(len(g.Refusals))
	last := g.First + granted - 1
	switch {
	case g.Refused || granted == 0 || last <= l.reg.r0:
	case g.First <= l.proposals.revision:
		l.distrust("a granted revision does not grow (I1)", zap.Int64("granted", g.First))
	default:
		l.proposals.stage(command{kind: commandResolve, revision: last}, proposed{})
	}
}

// grantRefusal is what a writer is told when the sequencer refuses its grant. No
// revision was assigned.
func grantRefusal(rangeID uint64, reason placementpb.RefusalReason) error {
	switch reason {
	case placementpb.RefusalReason_REFUSAL_REASON_LEASE_NOT_FOUND:
		return ErrLeaseNotFound
	case placementpb.RefusalReason_REFUSAL_REASON_NO_SPACE:
		return ErrNoSpace
	case placementpb.RefusalReason_REFUSAL_REASON_STALE_PERMIT:
		return ErrStalePermit
	case placementpb.RefusalReason_REFUSAL_REASON_READ_ONLY:
		return ErrReadOnly
	case placementpb.RefusalReason_REFUSAL_REASON_STALE_EPOCH:
		// The split is on its way here; the descriptor is not known yet.
		return staleEpoch(rangeID, nil)
	}
	return fmt.Errorf("%w: %s", ErrDropped, reason)
}
