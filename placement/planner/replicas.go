package planner

import (
	"slices"

	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// Member is a node as the replica planner sees it.
type Member struct {
	NodeID uint64
	Role   placementpb.MemberRole
	Zone   string
	// Node is its record, with its name and labels. It may be nil.
	Node *placementpb.Node
	// Heard members get new replicas. Down members are not waited for. A member is neither
	// until a new sequencer has heard it or an election timeout has passed.
	Heard, Down bool
	// A move to a Stalled member is abandoned, and the replicas of a Lost or Draining member
	// are moved away. Stalled and Lost members have been down, or unable to take a snapshot, for some time.
	Stalled, Lost, Draining bool
	// A NearlyLost member has failed for half the time that makes it Lost.
	NearlyLost bool
	Usage
	// An Unfit member has recently failed to take a replica. Moves avoid it.
	Unfit bool
}

// Layout decides which members hold and vote in a Raft group. Its targets follow the
// members' roles alone. Liveness only orders the steps, so an outage never shrinks a range.
type Layout struct {
	members []Member
	index   map[uint64]int
	// voters and copies are the targets; copies includes learners. They are target, as far as there are
	// members that are voting or are holding replicas. target is replicas, unless a rule has its own number.
	voters, copies                    int
	target, replicas, voting, holding int
	// rules are those in force, and boundaries their ends. rule, leaders and straddles are set by For.
	rules         *placementpb.Rules
	boundaries    [][]byte
	rule, leaders *placementpb.Rule
	straddles     bool
	// joint is set if a move exchanges its votes in a joint configuration.
	joint bool
	// meta is set for the meta group, in which only votes can be spread over zones. electable are
	// the nodes that may get a vote for that reason.
	meta      bool
	electable []uint64
}

// RangeLayout returns the layout of ranges that have at most the given number of replicas.
// Count and Begin update the usage in members.
func RangeLayout(members []Member, replicas int) Layout {
	return newLayout(members, replicas, replicas)
}

const roleVoter = placementpb.MemberRole_MEMBER_ROLE_VOTER

func newLayout(members []Member, maxVoters, maxCopies int) Layout {
	l := Layout{members: members, index: make(map[uint64]int, len(members))}
	for i, m := range members {
		l.index[m.NodeID] = i
		l.voting += count(m.Role.Votes())
		l.holding += count(!m.Role.Leaving())
	}
	l.voters, l.copies = min(l.voting, maxVoters), min(l.holding, maxCopies)
	l.target, l.replicas = maxVoters, maxVoters
	return l
}

// WithJointMoves returns the layout with moves that pass through a joint configuration, if on is set. Otherwise
// both replicas of a move vote for a moment, and the loss of their zone would then stop the range.
func (l Layout) WithJointMoves(on bool) Layout {
	l.joint = on
	return l
}

// Voters returns how many voters a group should have.
func (l Layout) Voters() int { return l.voters }

// lacksVoters reports whether a group has fewer voters than it should.
func (l Layout) lacksVoters(g *Group) bool { return len(g.Desc.Voters()) < l.voters }

func (m *Member) promoting() bool { return m.Role == placementpb.MemberRole_MEMBER_ROLE_PROMOTING }

// isExpected reports whether a member is about to become a voter by itself, or to be followed by one that does.
func (m *Member) isExpected() bool {
	if m.Role.Leaving() {
		return m.Node.GetSuccessor() != 0 && m.Node.GetAutoPromote() && !m.Lost
	}
	return m.Role == placementpb.MemberRole_MEMBER_ROLE_LEARNER && m.Node.GetAutoPromote() && !m.Stalled && !m.Unfit
}

// member returns a member, or nil.
func (l Layout) member(nodeID uint64) *Member {
	if i, ok := l.index[nodeID]; ok {
		return &l.members[i]
	}
	return nil
}

// Group is the replicas of one Raft group.
type Group struct {
	Desc *rangepb.RangeDescriptor
	// CaughtUp are the nodes whose learners are known to have caught up.
	CaughtUp []uint64
	// Corrupt are the ids of the replicas that must be replaced.
	Corrupt []uint64
	// Broken are the ids of corrupt replicas that are not to be replaced now. They are still the first that a group gives up.
	Broken []uint64
	Bytes  int64
	// Uncut: it is to be cut into pieces before it gets a new replica.
	Uncut bool
	// Goal is where a plan wants it, or nil.
	Goal *Goal
	// Order is a move that is to begin. Abort abandons the one in progress, if its new replica
	// has no vote yet.
	Order *Order
	Abort bool
}

// Order asks for a move of the replica on one node to another.
type Order struct {
	From, To uint64
	Cause
	// Accepted are the hazards that an operator has accepted for it.
	Accepted Hazards
}

// Steady reports whether a group needs no change. Unlike Next it allocates nothing, and its
// cost does not depend on the number of members.
func (l Layout) Steady(g *Group) bool {
	l = l.For(g.Desc)
	replicas := g.Desc.GetReplicas()
	if len(replicas) != l.voters || l.copies != l.voters || len(g.Corrupt) > 0 || g.Order != nil {
		return false
	}
	for _, r := range replicas {
		m := l.member(r.NodeId)
		if m == nil || r.Learner || !m.Role.Votes() || m.Lost || m.Draining || !l.admits(m) {
			return false
		}
	}
	incoming, _ := g.Desc.Move()
	return incoming == nil
}

// MayHaveQuorum reports whether a quorum of a group's voters may be working. The replicas of any
// other group cannot change, so it must hold up no other work.
func (l Layout) MayHaveQuorum(g *Group) bool {
	return g.Desc.IsQuorum(func(r *rangepb.Replica) bool {
		m := l.member(r.NodeId)
		return m != nil && !m.Down && !slices.Contains(g.Corrupt, r.ReplicaId)
	})
}

// Unsettled calls visit with the index of each member whose replica of the group, or lack of
// one, does not match its role yet. Moves are not a matter of roles.
func (l Layout) Unsettled(g Group, visit func(member int)) {
	if l.Steady(&g) {
		return
	}
	l = l.For(g.Desc)
	c := l.census(&g)
	incoming, _ := g.Desc.Move()
	for i, m := range l.members {
		r := g.Desc.ReplicaOn(m.NodeID)
		var unsettled bool
		switch {
		case m.Role.Leaving():
			unsettled = r != nil
		case r == nil && !l.admits(&m):
		case r == nil:
			// The end of a promotion tells operators that a lost member has been made up for, so it
			// also waits for a vote that another member is to get.
			unsettled = c.copies < l.copies || m.Role.Votes() && c.candidates < l.voters || m.promoting() && l.lacksVoters(&g)
		case r.Learner && (r == incoming || c.isOutgoing(r)):
		case r.Learner:
			unsettled = !slices.Contains(g.CaughtUp, m.NodeID) || m.Role.Votes() && c.voters < l.voters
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
	l = l.For(desc)
	var voters, live, staying, stayingLive, spare int
	for _, m := range l.members {
		votes, stays := desc.HasVoterOn(m.NodeID), m.Role.Votes() && m.NodeID != nodeID
		voters, live = voters+count(votes), live+count(votes && m.Heard)
		staying, stayingLive = staying+count(votes && stays), stayingLive+count(votes && stays && m.Heard)
		spare += count(!votes && stays && m.Heard && l.admits(&m))
	}
	replacements := min(spare, max(l.voters-staying, 0))
	return live > voters/2 && stayingLive+replacements > (staying+replacements)/2
}

// countMembers returns how many members have a property.
func countMembers(members []Member, is func(*Member) bool) (n int) {
	for i := range members {
		n += count(is(&members[i]))
	}
	return n
}

func (m *Member) votes() bool { return m.Role.Votes() }

func count(is bool) int {
	if is {
		return 1
	}
	return 0
}
