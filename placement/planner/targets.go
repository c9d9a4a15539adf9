package planner

import (
	"cmp"
	"slices"

	"github.com/hawser-kv/hawser/internal/capacity/load"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// This file chooses the members that gain and lose replicas.

// Usage is what a member holds, as if the moves in progress were complete.
type Usage struct {
	Replicas int
	Bytes    int64
	Load     float64
	// Peak is the utilization of its busiest resource, in percent.
	// Saturated is the resource that it has lately run out of, or "".
	Peak      int
	Saturated load.Resource
	// Room is how many more bytes it may receive. Excess, if positive, is how many it should
	// give away because its disk or its quota is nearly exhausted.
	Room, Excess int64
	// Margin is how many bytes beyond Room it can hold, for a range that no other member can take.
	Margin int64
	// Unreported is set while its space is unknown. Room then sets no limit.
	Unreported bool
	// partners are the members with which it shares ranges, if the layout limits them.
	partners memberSet
}

// unreportedBytes is the size of a range that is added to a member before its space is known.
const unreportedBytes = 1 << 20

// canHold reports whether a replica fits without making the member reject puts.
func (u *Usage) canHold(g *Group) bool {
	return u.Room+u.Margin >= g.Bytes && (!u.Unreported || g.Bytes <= unreportedBytes)
}

// replicaOverhead is added to the size of every replica, so that empty ranges are spread too.
const replicaOverhead = 4 << 10

func (g *Group) weight() int64 { return g.Bytes + replicaOverhead }

// accepts reports whether replicas may move to the member, space apart.
func (m *Member) accepts() bool { return m.Role == roleVoter && m.Heard && !m.Draining && !m.Unfit }

func (m *Member) add(g *Group, load float64, copies int) {
	m.Replicas += copies
	m.Bytes += int64(copies) * g.weight()
	m.Load += float64(copies) * load
}

// shift accounts for a move. Either member may be nil. Former partners stay on record.
func (l Layout) shift(g *Group, load float64, from, to *Member) {
	if from != nil {
		from.add(g, load, -1)
		from.Excess -= g.Bytes
	}
	if to != nil {
		to.add(g, load, 1)
		to.Room -= g.Bytes
		l.notePartners(g.Desc, to, from)
	}
}

// PendingMove returns the nodes of the move that is in progress or ordered, or 0 and 0.
func (g *Group) PendingMove() (from, to uint64) {
	if incoming, old := g.Desc.Move(); incoming != nil {
		return old.NodeId, incoming.NodeId
	}
	if o := g.Order; o != nil && g.Desc.ReplicaOn(o.To) == nil && g.Desc.ReplicaOn(o.From) != nil {
		return o.From, o.To
	}
	return 0, 0
}

// Count adds a group to the usage of the members. One without a quorum reserves no space for a copy.
func (l Layout) Count(g *Group, load float64) {
	from, to := g.PendingMove()
	for _, r := range g.Desc.GetReplicas() {
		if m := l.member(r.NodeId); m != nil && r.NodeId != to {
			m.add(g, load, 1)
			l.notePartners(g.Desc, m, nil)
			if r.Learner && r.NodeId != from && !slices.Contains(g.CaughtUp, r.NodeId) && l.MayHaveQuorum(g) {
				m.Room -= g.Bytes // its snapshot may be still to come
			}
		}
	}
	if to != 0 && l.MayHaveQuorum(g) {
		l.shift(g, load, l.member(from), l.member(to))
	}
}

// Order accounts for the new order of a group that was counted without it.
func (l Layout) Order(g *Group, load float64) {
	l.shift(g, load, l.member(g.Order.From), l.member(g.Order.To))
}

// Begin accounts for a step that Next has returned, so that the next group goes elsewhere.
func (l Layout) Begin(g *Group, c *rangepb.ReplicaChange) {
	switch incoming, _ := g.Desc.Move(); {
	case c.Kind == rangepb.ReplicaChange_KIND_ADD_LEARNER && (g.Order == nil || g.Order.To != c.NodeId):
		l.shift(g, 0, l.member(g.Desc.Replica(c.Replaces).GetNodeId()), l.member(c.NodeId))
	case c.Kind == rangepb.ReplicaChange_KIND_DEMOTE && incoming == nil:
		l.shift(g, 0, l.member(c.NodeId), nil)
	}
}

// sharing counts the replicas of a group in a zone, without the one on the node except. A
// member without a zone shares it with nobody. In the meta group only voters count.
func (l Layout) sharing(d *rangepb.RangeDescriptor, zone string, except uint64) (n int) {
	if zone == "" {
		return 0
	}
	for _, r := range d.Replicas {
		if m := l.member(r.NodeId); m != nil && r.NodeId != except && m.Zone == zone && !m.Role.Leaving() && !(l.meta && r.Learner) {
			n++
		}
	}
	return n
}

// best returns the allowed member without a replica that suits the group best, or nil: by zone,
// and then by its bytes plus a price for each partner that it would gain. The replica on the node
// replaced counts for neither.
func (l Layout) best(g *Group, replaced uint64, allowed func(*Member) bool) (best *Member) {
	bestSharing, bestCost, price := 0, int64(0), l.partnerPrice()
	for i := range l.members {
		m := &l.members[i]
		if !allowed(m) || g.Desc.ReplicaOn(m.NodeID) != nil {
			continue
		}
		sharing := l.sharing(g.Desc, m.Zone, replaced)
		cost := m.Bytes + price*l.strangers(g.Desc, m, replaced)
		if best == nil || cmp.Or(cmp.Compare(sharing, bestSharing), cmp.Compare(cost, bestCost)) < 0 {
			best, bestSharing, bestCost = m, sharing, cost
		}
	}
	return best
}

// Destination returns the best member to which the replica on a node can move, or nil.
func (l Layout) Destination(g *Group, from uint64) *Member {
	return l.best(g, from, func(m *Member) bool { return m.accepts() && m.Room >= g.Bytes })
}

// newHolder returns the member for a replica that the group lacks. The replica target matters
// more than a drain, fitness or a margin of space, so such members are the last resort. It does not
// matter more than the member's ability to write.
func (l Layout) newHolder(g *Group, role func(*Member) bool) *Member {
	possible := func(m *Member) bool { return role(m) && m.Heard && m.canHold(g) }
	if m := l.best(g, 0, func(m *Member) bool { return possible(m) && !m.Draining && !m.Unfit && m.Room >= g.Bytes }); m != nil {
		return m
	}
	return l.best(g, 0, possible)
}

// leastUseful returns the staying voter that a group with too many misses least.
func (l Layout) leastUseful(g *Group, c *census) *rangepb.Replica {
	voters := slices.DeleteFunc(slices.Clone(c.staying), func(h holder) bool { return h.Learner || !h.member.Role.Votes() })
	return slices.MaxFunc(voters, func(a, b holder) int {
		return cmp.Or(
			count(slices.Contains(g.Corrupt, a.ReplicaId))-count(slices.Contains(g.Corrupt, b.ReplicaId)),
			count(slices.Contains(g.Broken, a.ReplicaId))-count(slices.Contains(g.Broken, b.ReplicaId)),
			count(!a.member.Heard)-count(!b.member.Heard),
			count(a.member.Unfit)-count(b.member.Unfit),
			count(a.member.Draining)-count(b.member.Draining),
			l.sharing(g.Desc, a.member.Zone, a.NodeId)-l.sharing(g.Desc, b.member.Zone, b.NodeId),
			cmp.Compare(a.member.Bytes, b.member.Bytes),
		)
	}).Replica
}

// spreadingLearner returns a learner of the meta group whose zone has at least two voters fewer than
// the fullest, or nil. Once it votes, leastUseful picks a voter in the fullest zone, provided that
// all are heard. Each such exchange lowers the sum of the zones' squared votes, so they end.
func (l Layout) spreadingLearner(g *Group, c *census) (best *rangepb.Replica) {
	if len(l.electable) == 0 || c.voters != l.voters {
		return nil
	}
	most := 0
	for _, h := range c.staying {
		if h.Learner {
			continue
		}
		if !h.member.Heard {
			return nil
		}
		most = max(most, l.sharing(g.Desc, h.member.Zone, 0))
	}
	fewest := most - 1
	for _, h := range c.staying {
		if h.Learner && slices.Contains(l.electable, h.NodeId) && slices.Contains(g.CaughtUp, h.NodeId) {
			if votes := l.sharing(g.Desc, h.member.Zone, 0); votes < fewest {
				best, fewest = h.Replica, votes
			}
		}
	}
	return best
}
