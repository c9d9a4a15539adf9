package control

import (
	"slices"

	"github.com/hawser-kv/hawser/placement/planner"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// heartbeatsPerTimeout is how many heartbeats a member gets within an election timeout, if the meta group is compact.
// Otherwise Raft hears all members, and heartbeats only bring news of the absent ones.
const heartbeatsPerTimeout = 3

// Presence tracks the members' liveness through their sessions, because Raft does not hear those
// that are outside the meta group.
type Presence struct {
	view *view
	// last is the newest sign of each member that has given one in this term.
	last map[uint64]sign
	// sent is when the last heartbeats left, and next when more may.
	sent, next planner.Millis
	// answering are the members that answer the meta group's leader in time, and announced the absent ones of the last heartbeats.
	answering, announced []uint64
	// owed: a session has begun since.
	owed bool
}

type sign struct {
	at planner.Millis
	// disconnected: the member's stream has ended since.
	disconnected bool
}

func (p *Presence) timeout() planner.Millis {
	return planner.Millis(p.view.cfg.ElectionTicks) * planner.Millis(p.view.cfg.TickMillis)
}

// Heard says that a member has subscribed with a session, or has answered a heartbeat in it.
func (p *Presence) Heard(nodeID, session uint64) {
	p.last[nodeID] = sign{at: p.view.now}
	p.view.observeStart(nodeID, session)
}

// Began says that a session has had its first cut, and can take heartbeats.
func (p *Presence) Began() { p.owed = true }

// Disconnected says that a node's stream has ended.
func (p *Presence) Disconnected(nodeID uint64) {
	if _, ok := p.last[nodeID]; ok {
		p.last[nodeID] = sign{disconnected: true}
	}
}

// of returns a member's liveness. It is neither heard nor down early in a term.
func (p *Presence) of(nodeID uint64) (heard, down bool) {
	last, ok := p.last[nodeID]
	down = last.disconnected || p.view.now-last.at >= p.timeout()
	return ok && !down, down
}

// absent returns the members that do not answer Raft or, if the meta group is compact, have given no sign since
// the last heartbeats. The others ping only these, so that no write is sent to a node that has long been silent.
func (p *Presence) absent() (ids []uint64) {
	if !p.view.compactMeta {
		for _, m := range p.view.members {
			if !slices.Contains(p.answering, m.NodeID) {
				ids = append(ids, m.NodeID)
			}
		}
		return ids
	}
	if ids := p.silentSince(p.sent); 2*len(ids) <= len(p.view.members) {
		return ids
	}
	// The sequencer is probably new or slow itself, and pings between all members would add to the load.
	return p.silentSince(p.view.now - 2*p.timeout())
}

func (p *Presence) silentSince(since planner.Millis) (ids []uint64) {
	for _, m := range p.view.members {
		if last := p.last[m.NodeID]; last.disconnected || last.at < since {
			ids = append(ids, m.NodeID)
		}
	}
	return ids
}

// Heartbeats calls send for each member, if heartbeats are due. metaIndex is the applied index of
// the meta group as of the last Reconcile.
func (p *Presence) Heartbeats(metaIndex uint64, send func(nodeID uint64, h *placementpb.Heartbeat)) {
	v := p.view
	if v.meta.Desc == nil || v.now < p.next {
		return
	}
	tick := planner.Millis(v.cfg.TickMillis)
	absent := p.absent()
	if !v.compactMeta && !p.owed && slices.Equal(absent, p.announced) {
		return
	}
	p.sent, p.next = v.now, v.now+p.timeout()/heartbeatsPerTimeout/tick*tick
	p.announced, p.owed = absent, false
	inside, outside := &placementpb.Heartbeat{Absent: absent}, &placementpb.Heartbeat{Absent: absent, MetaIndex: metaIndex}
	outside.MetaVoters, _ = v.meta.Desc.ReplicaIDs()
	for _, m := range v.members {
		if !v.compactMeta || v.meta.Desc.ReplicaOn(m.NodeID) != nil {
			send(m.NodeID, inside)
		} else {
			send(m.NodeID, outside)
		}
	}
}
