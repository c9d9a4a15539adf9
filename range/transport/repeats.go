package transport

import (
	"maps"
	"time"

	"go.etcd.io/raft/v3/raftpb"
)

// repeats finds the appends that a probing leader sends again for each heartbeat response. Heartbeats
// overtake appends, so on a full link the copies would pile up faster than they leave. The peer's mutex guards it.
type repeats struct {
	// grace is how long an append may still be on its way after it was sent.
	grace time.Duration
	// newest has each replica's last append with entries, if that was above smallAppend.
	newest  map[replicaKey]lastAppend
	pruneAt int
}

type lastAppend struct {
	term, index uint64
	// expires is zero while it is queued.
	expires time.Time
}

func (a lastAppend) is(m *raftpb.Message) bool {
	return a.term == m.GetTerm() && a.index == m.GetIndex()
}

func (a lastAppend) expired(now time.Time) bool { return !a.expires.IsZero() && now.After(a.expires) }

// has reports whether an append at the same position is queued, or was just sent.
func (r *repeats) has(o outgoing) bool {
	if len(o.m.GetEntries()) == 0 || len(r.newest) == 0 {
		return false
	}
	last, ok := r.newest[o.replica()]
	if ok && last.is(o.m) && !last.expired(time.Now()) {
		return true
	}
	delete(r.newest, o.replica())
	return false
}

func (r *repeats) queued(o outgoing) {
	if o.size <= smallAppend {
		return
	}
	if len(r.newest) >= r.pruneAt {
		now := time.Now()
		maps.DeleteFunc(r.newest, func(_ replicaKey, a lastAppend) bool { return a.expired(now) })
		r.pruneAt = 2*len(r.newest) + maxSpare
	}
	r.newest[o.replica()] = lastAppend{term: o.m.GetTerm(), index: o.m.GetIndex()}
}

// left takes a message that was sent or dropped.
func (r *repeats) left(o outgoing, sent bool) {
	if o.size <= smallAppend {
		return
	}
	switch last, ok := r.newest[o.replica()]; {
	case !ok || !last.is(o.m):
	case sent:
		last.expires = time.Now().Add(r.grace)
		r.newest[o.replica()] = last
	default:
		delete(r.newest, o.replica())
	}
}
