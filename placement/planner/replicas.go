package planner

import (
	"math"

	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// MaxMetaVoters is the most voters that the meta group gets. More would only make each
// decision wait for more disks.
const MaxMetaVoters = 5

// Member is a node as the replica planner sees it.
type Member struct {
	NodeID uint64
	Role   placementpb.MemberRole
	// Heard members get new replicas. Down members are not waited for. A member is neither
	// until a new sequencer has heard it or an election timeout has passed.
	Heard, Down bool
	// Replicas is how many ranges it holds. The member with the fewest gets the next.
	Replicas int
}

// Layout decides which members hold and vote in a Raft group. Its targets follow the
// members' roles alone. Liveness only orders the steps, so an outage never shrinks a group.
type Layout struct {
	members []Member
	// voters and copies are the targets; copies includes learners.
	voters, copies int
}

// RangeLayout returns the layout of ranges that have at most the given number of replicas.
func RangeLayout(members []Member, replicas int) Layout {
	return newLayout(members, replicas, replicas)
}

// MetaLayout returns the layout of the meta group, of which every member holds a replica.
func MetaLayout(members []Member) Layout { return newLayout(members, MaxMetaVoters, math.MaxInt) }

func newLayout(members []Member, maxVoters, maxCopies int) Layout {
	l := Layout{members: members}
	for _, m := range members {
		if m.Role.Votes() {
			l.voters++
		}
		if !m.Role.Leaving() {
			l.copies++
		}
	}
	l.voters, l.copies = min(l.voters, maxVoters), min(l.copies, maxCopies)
	return l
}

// Group is the replicas of one Raft group.
type Group struct {
	Desc *rangepb.RangeDescriptor
	// CaughtUp reports whether the learner on a node is known to have caught up.
	CaughtUp func(nodeID uint64) bool
}

// census counts the replicas of a group on members that stay.
type census struct {
	// voters vote and are on voting members; candidates are all replicas on voting members.
	voters, candidates, copies int
}

func (l Layout) census(g Group) (c census) {
	for _, m := range l.members {
		r := g.Desc.ReplicaOn(m.NodeID)
		if r == nil || m.Role.Leaving() {
			continue
		}
		c.copies++
		if m.Role.Votes() {
			c.candidates++
			if !r.Learner {
				c.voters++
			}
		}
	}
	return c
}

// Next returns the next change of a group. If there is none, wait says whether one will be
// due when a learner has caught up. The id of a new replica is the group's next unused one.
func (l Layout) Next(g Group) (change *rangepb.ReplicaChange, wait bool) {
	c := l.census(g)
	// surplus holds a vote that it should not have. It keeps it while a replacement is on
	// the way, unless it is down: then its vote only raises the quorum.
	var surplus, promotable *rangepb.Replica
	var newVoter, newLearner *Member
	replacing := false
	for i := range l.members {
		m := &l.members[i]
		switch r := g.Desc.ReplicaOn(m.NodeID); {
		case r == nil && m.Role.Votes() && c.candidates < l.voters:
			replacing = replacing || !m.Down
			newVoter = emptier(newVoter, m)
		case r == nil && !m.Role.Leaving() && c.copies < l.copies:
			newLearner = emptier(newLearner, m)
		case r == nil:
		case r.Learner && m.Role.Leaving():
			return changeOf(rangepb.ReplicaChange_KIND_REMOVE_LEARNER, r), false
		case r.Learner && !m.Down:
			due, ready := m.Role.Votes() && c.voters < l.voters, g.CaughtUp(m.NodeID)
			replacing, wait = replacing || due, wait || !ready
			if due && ready && promotable == nil {
				promotable = r
			}
		case !r.Learner && !m.Role.Votes() && len(g.Desc.Voters()) > 1:
			if m.Down {
				return changeOf(rangepb.ReplicaChange_KIND_DEMOTE, r), false
			}
			surplus = r
		}
	}
	add := func(m *Member) *rangepb.ReplicaChange {
		return &rangepb.ReplicaChange{Kind: rangepb.ReplicaChange_KIND_ADD_LEARNER, NodeId: m.NodeID, ReplicaId: g.Desc.UnusedReplicaID()}
	}
	switch {
	case promotable != nil:
		return changeOf(rangepb.ReplicaChange_KIND_PROMOTE, promotable), false
	case newVoter != nil:
		return add(newVoter), false
	case surplus != nil && !replacing:
		return changeOf(rangepb.ReplicaChange_KIND_DEMOTE, surplus), false
	case newLearner != nil:
		return add(newLearner), false
	}
	return nil, wait
}

// emptier returns the better of two places for a new replica. best may be nil.
func emptier(best, m *Member) *Member {
	if m.Heard && (best == nil || m.Replicas < best.Replicas) {
		return m
	}
	return best
}

func changeOf(kind rangepb.ReplicaChange_Kind, r *rangepb.Replica) *rangepb.ReplicaChange {
	return &rangepb.ReplicaChange{Kind: kind, NodeId: r.NodeId, ReplicaId: r.ReplicaId}
}

// Unsettled calls visit with the index of each member whose replica of the group, or lack of
// one, does not match its role yet.
func (l Layout) Unsettled(g Group, visit func(member int)) {
	c := l.census(g)
	for i, m := range l.members {
		r := g.Desc.ReplicaOn(m.NodeID)
		var unsettled bool
		switch {
		case m.Role.Leaving():
			unsettled = r != nil
		case r == nil:
			unsettled = c.copies < l.copies || m.Role.Votes() && c.candidates < l.voters
		case r.Learner:
			unsettled = !g.CaughtUp(m.NodeID) || m.Role.Votes() && c.voters < l.voters
		default:
			unsettled = !m.Role.Votes()
		}
		if unsettled {
			visit(i)
		}
	}
}

// SurvivesWithout reports whether a group has a live quorum now, and would have one after a
// member and all that are already leaving have lost their votes.
func (l Layout) SurvivesWithout(desc *rangepb.RangeDescriptor, nodeID uint64) bool {
	if !desc.HasVoterOn(nodeID) {
		return true
	}
	var voters, live, staying, stayingLive, spare int
	for _, m := range l.members {
		votes, stays := desc.HasVoterOn(m.NodeID), m.Role.Votes() && m.NodeID != nodeID
		voters, live = voters+count(votes), live+count(votes && m.Heard)
		staying, stayingLive = staying+count(votes && stays), stayingLive+count(votes && stays && m.Heard)
		spare += count(!votes && stays && m.Heard)
	}
	replacements := min(spare, max(l.voters-staying, 0))
	return live > voters/2 && stayingLive+replacements > (staying+replacements)/2
}

func count(is bool) int {
	if is {
		return 1
	}
	return 0
}
