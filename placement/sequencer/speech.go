package sequencer

import (
	"slices"

	"github.com/hawser-kv/hawser/proto/placementpb"
)

// speech is what S says, and what it may not say yet.
//
// A message leaves when the round it needs is confirmed (R0 a) and the newest
// proposal that it rests on, its barrier, is applied (R0 b, I6). What S says of
// one range leaves in the order decided: each waits for all before it. A message
// to a session that is over goes nowhere.
type speech struct {
	// clusterID and epoch stand at the head of each message.
	clusterID, epoch uint64

	rounds rounds
	voters metaVoters
	// partners are the replicas of the meta group that are each a majority together with S's.
	partners []uint64
	load     load
	// applied is the number of the newest proposal that is applied.
	applied uint64

	waiting   []*outbox // those that hold something
	byRound   []reply   // replies that wait for a round, in order
	byBarrier []reply   // replies that wait for a barrier, too
	// flushedRound and flushedBarrier were confirmed and applied at the last flush of the outboxes.
	flushedRound, flushedBarrier uint64

	// ready may leave at the next Ready.
	ready []Envelope
	// grants is memory for the next grant messages.
	grants []grantMessage
}

// outbox holds what S says of one range, in the order decided (R0).
type outbox struct {
	items []reply
	// barrier of what S says of the range from now on.
	barrier uint64
}

// reply is a message and what it waits for.
type reply struct {
	node    *node
	message *placementpb.FromSequencer
	round   uint64 // must be confirmed
	barrier uint64 // proposal that must be applied
}

// settled says whether the proposal with the number is applied, and so all
// before it.
func (p *speech) settled(barrier uint64) bool { return barrier <= p.applied }

func (p *speech) free(r *reply) bool {
	return r.round <= p.rounds.confirmed && r.barrier <= p.applied
}

// holdsBack says that some message waits.
func (p *speech) holdsBack() bool {
	return len(p.waiting)+len(p.byBarrier)+len(p.byRound) > 0
}

// confirmation returns the round that must be confirmed before the answer m may leave, 0
// for none (R1).
//
// A node that has a majority of the meta group together with S confirms by itself: S has not
// voted for another when it judges, or it had stepped down; and the node takes m only if it
// has not by then. So no other S was elected when this one judged. Any other node collects
// witnesses, unless the load is heavy.
func (p *speech) confirmation(n *node, m *placementpb.FromSequencer) uint64 {
	if !p.rounds.sole && slices.Contains(p.partners, n.replica) {
		m.CheckTerm = true
		return 0
	}
	if n.id != p.voters.self {
		p.load.requests++
	}
	if p.load.heavy() {
		m.Quorum = noWitnesses
	} else if p.voters.leaveToRequester(n, m) {
		return 0
	}
	return p.rounds.needed()
}

// say puts a message about the range into its outbox, or lets it out at once if
// nothing holds it back.
func (p *speech) say(o *outbox, n *node, m *placementpb.FromSequencer, round uint64) {
	if len(o.items) == 0 && round <= p.rounds.confirmed && o.barrier <= p.applied {
		p.emit(n, m)
		return
	}
	if len(o.items) == 0 {
		p.waiting = append(p.waiting, o)
	}
	o.items = append(o.items, reply{n, m, round, o.barrier})
}

// reply answers a node, about no range's leader, when the round is confirmed
// and the barrier applied.
func (p *speech) reply(n *node, m *placementpb.FromSequencer, round, barrier uint64) {
	switch r := (reply{n, m, round, barrier}); {
	case p.free(&r):
		p.emit(n, m)
	case p.settled(barrier):
		p.replyInOrder(n, m, round)
	default:
		p.byBarrier = append(p.byBarrier, r)
	}
}

// replyInOrder answers a node in the next flushReplies or later, behind what
// waits for a round.
func (p *speech) replyInOrder(n *node, m *placementpb.FromSequencer, round uint64) {
	p.byRound = append(p.byRound, reply{n, m, round, 0})
}

// emit lets a message out, unless the session it answers is over.
func (p *speech) emit(n *node, m *placementpb.FromSequencer) {
	if m.Session == n.session {
		p.ready = append(p.ready, Envelope{n.id, m})
	}
}

// flushOutboxes releases the messages about ranges that no longer wait. It runs after every request,
// so it visits the outboxes only if a round was confirmed or a proposal applied since the last time.
func (p *speech) flushOutboxes() {
	if p.flushedRound == p.rounds.confirmed && p.flushedBarrier == p.applied {
		return
	}
	p.flushedRound, p.flushedBarrier = p.rounds.confirmed, p.applied
	still := p.waiting[:0]
	for _, o := range p.waiting {
		n := 0
		for n < len(o.items) && p.free(&o.items[n]) {
			p.emit(o.items[n].node, o.items[n].message)
			o.items[n] = reply{}
			n++
		}
		if n == len(o.items) {
			o.items = o.items[:0]
		} else {
			o.items = o.items[n:]
			still = append(still, o)
		}
	}
	clear(p.waiting[len(still):])
	p.waiting = still
}

// flushReplies lets out what nothing holds back any more of the other answers.
func (p *speech) flushReplies() {
	n := 0
	for ; n < len(p.byRound) && p.free(&p.byRound[n]); n++ {
		p.emit(p.byRound[n].node, p.byRound[n].message)
	}
	p.byRound = slices.Delete(p.byRound, 0, n)
	p.byBarrier = slices.DeleteFunc(p.byBarrier, func(r reply) bool {
		if !p.free(&r) {
			return false
		}
		p.emit(r.node, r.message)
		return true
	})
}

// swap returns what may leave and uses the memory of what left before.
func (p *speech) swap(left []Envelope) (leave []Envelope) {
	leave, p.ready = p.ready, left[:0]
	return leave
}
