package planner

import (
	"cmp"
	"slices"

	"github.com/hawser-kv/hawser/internal/capacity/load"
	"github.com/hawser-kv/hawser/internal/survival"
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
	// ReportDue is set too while the sequencer is so new that the report may be on its way.
	Unreported, ReportDue bool
	// Capacity is the size of its disk or of its quota, or 0 if that is unknown.
	Capacity int64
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

// isBrieflySilent reports whether the member would accept replicas if it were heard, and has not been down for long.
func (m *Member) isBrieflySilent() bool {
	return m.Role == roleVoter && !m.Heard && !m.Stalled && !m.Lost && !m.Draining && !m.Unfit
}

func (m *Member) add(g *Group, load float64, copies int) {
	m.Replicas += copies
	m.Bytes += int64(copies) * g.weight()
	m.Load += float64(copies) * load
}

// shift accounts for a move. Either member may be nil.
func (l Layout) shift(g *Group, load float64, from, to *Member) {
	if from != nil {
		from.add(g, load, -1)
		from.Excess -= g.Bytes
	}
	if to != nil {
		to.add(g, load, 1)
		to.Room -= g.Bytes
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
// member without a zone shares it with nobody. In the meta group only the voters that stay count.
func (l Layout) sharing(d *rangepb.RangeDescriptor, zone string, except uint64) (n int) {
	if zone == "" {
		return 0
	}
	for _, r := range d.Replicas {
		if m := l.member(r.NodeId); m != nil && r.NodeId != except && m.Zone == zone && !m.Role.Leaving() && !(l.meta && (r.Learner || !m.votes())) {
			n++
		}
	}
	return n
}

// crowding ranks a member for a group by its zone. Lower is better. One without a zone may share any.
func (l Layout) crowding(d *rangepb.RangeDescriptor, m *Member, except uint64) int {
	return 2*l.sharing(d, m.Zone, except) + count(m.Zone == "")
}

// best returns the member that suits a new replica of a group best, among those that are allowed and safe, or nil. The zone counts
// first, then a leader that the group lacks, its goal, and then how full the member is. The replica replaces the one on the node replaced, or none if that is 0.
func (l Layout) best(g *Group, replaced uint64, allowed func(*Member) bool) (best *Member) {
	accepted, needsLeader := l.accepted(g, replaced), l.lacksLeader(g.Desc, replaced)
	rank := func(a, b *Member) int {
		return cmp.Or(
			count(l.admits(b))-count(l.admits(a)),
			l.crowding(g.Desc, a, replaced)-l.crowding(g.Desc, b, replaced),
			count(needsLeader && l.prefers(b))-count(needsLeader && l.prefers(a)),
			count(g.Goal.wants(b.NodeID))-count(g.Goal.wants(a.NodeID)),
			compareFill(a, b),
		)
	}
	for i := range l.members {
		m := &l.members[i]
		if allowed(m) && g.Desc.ReplicaOn(m.NodeID) == nil && (best == nil || rank(m, best) < 0) && l.Judge(g, replaced, m)&^accepted == 0 {
			best = m
		}
	}
	return best
}

// compareFill orders members by the share of their disks that their replicas take.
func compareFill(a, b *Member) int {
	x, y := float64(a.Capacity), float64(b.Capacity)
	if min(x, y) == 0 || max(x, y) <= sameCapacity*min(x, y) {
		return cmp.Compare(a.Bytes, b.Bytes)
	}
	return cmp.Compare(float64(a.Bytes)/x, float64(b.Bytes)/y)
}

// Destination returns the best member to which the replica on a node can move, or nil.
func (l Layout) Destination(g *Group, from uint64) *Member {
	return l.For(g.Desc).best(g, from, (*Member).accepts)
}

// HasDestination reports whether the replica on a node can move, if need be in pieces.
func (l Layout) HasDestination(g Group, from uint64) bool {
	return l.Destination(new(g.nextCopied()), from) != nil
}

// newHolder returns the member for a replica that the group lacks. The replica target matters
// more than a drain, fitness or a margin of space, so such members are the last resort. It does not
// matter more than the member's ability to write.
func (l Layout) newHolder(g *Group, role func(*Member) bool) *Member {
	possible := func(m *Member) bool { return role(m) && m.Heard }
	if m := l.best(g, 0, func(m *Member) bool { return possible(m) && !m.Draining && !m.Unfit && m.Room >= g.Bytes }); m != nil {
		return m
	}
	return l.best(g, 0, possible)
}

// expected counts the members for which a group keeps seats free. A replacement then gets the replicas of its
// predecessor, and no neighbour has to hold them meanwhile.
func (l Layout) expected(g *Group) int {
	if l.meta {
		return 0
	}
	return countMembers(l.members, func(m *Member) bool {
		fits := m.Role.Leaving() || m.Unreported || m.canHold(g) || g.Desc.ReplicaOn(m.NodeID) != nil
		return m.isExpected() && l.admits(m) && fits
	})
}

// leastUseful returns the staying voter that a group with too many misses least.
func (l Layout) leastUseful(g *Group, c *census) *rangepb.Replica {
	voters := slices.DeleteFunc(slices.Clone(c.staying), func(h holder) bool { return h.Learner || !h.member.Role.Votes() })
	reachable := l.Reachable().Zones
	// zonesWithout is how many zones a range can still outlast without a voter, as far as its rule lets it keep them.
	zonesWithout := func(h holder) int {
		if l.meta || h.member.Unfit {
			return reachable
		}
		var zones []string
		for _, other := range voters {
			if other != h {
				zones = append(zones, other.member.Zone)
			}
		}
		return min(survival.Of(survival.Spread(nil, zones, l.voters), l.voters).Zones, reachable)
	}
	return slices.MaxFunc(voters, func(a, b holder) int {
		return cmp.Or(
			count(slices.Contains(g.Corrupt, a.ReplicaId))-count(slices.Contains(g.Corrupt, b.ReplicaId)),
			count(slices.Contains(g.Broken, a.ReplicaId))-count(slices.Contains(g.Broken, b.ReplicaId)),
			count(!a.member.Heard)-count(!b.member.Heard),
			zonesWithout(a)-zonesWithout(b),
			count(!l.admits(a.member))-count(!l.admits(b.member)),
			count(a.member.Unfit)-count(b.member.Unfit),
			count(a.member.Draining)-count(b.member.Draining),
			count(l.lacksLeader(g.Desc, b.NodeId))-count(l.lacksLeader(g.Desc, a.NodeId)),
			l.crowding(g.Desc, a.member, a.NodeId)-l.crowding(g.Desc, b.member, b.NodeId),
			compareFill(a.member, b.member),
		)
	}).Replica
}

// leadingLearner returns a learner of the meta group that should lead it, if no voter should. leastUseful then spares it.
func (l Layout) leadingLearner(g *Group, c *census) *rangepb.Replica {
	for _, h := range c.staying {
		ready := h.Learner && h.member.accepts() && slices.Contains(g.CaughtUp, h.NodeId)
		if l.meta && ready && c.voters == l.voters && l.prefers(h.member) && l.lacksLeader(g.Desc, 0) {
			return h.Replica
		}
	}
	return nil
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
