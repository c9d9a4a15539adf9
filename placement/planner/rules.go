package planner

import (
	"bytes"
	"cmp"
	"slices"

	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// WithRules returns the layout under some rules, which may be nil. A rule that admits no voting member
// keeps only its number of replicas, since its data must live somewhere.
func (l Layout) WithRules(rules *placementpb.Rules) Layout {
	l.rules, l.boundaries = &placementpb.Rules{}, rules.Boundaries()
	for _, r := range rules.GetRules() {
		if !slices.ContainsFunc(l.members, func(m Member) bool { return m.votes() && r.Admits(m.Node) }) {
			r = &placementpb.Rule{Name: r.Name, Prefix: r.Prefix, Replicas: r.Replicas}
		}
		l.rules.Rules = append(l.rules.Rules, r)
	}
	return l
}

// RuleFor returns the rule that is in force for a key.
func (l Layout) RuleFor(key []byte) *placementpb.Rule { return l.rules.For(key) }

// For returns the layout of one range: with the targets and the labels of its rule. A range that reaches
// across a rule's boundary loses no replica that one of its parts needs, and gets none until it is split.
func (l Layout) For(d *rangepb.RangeDescriptor) Layout {
	if len(l.rules.GetRules()) == 0 {
		return l
	}
	l = l.Under(l.rules.For(d.Start))
	for _, key := range l.BoundariesIn(d) {
		other := l.Under(l.rules.For(key))
		l.target, l.voters, l.copies = max(l.target, other.target), max(l.voters, other.voters), max(l.copies, other.copies)
		l.rule, l.leaders, l.straddles = nil, nil, true
	}
	return l
}

// Under returns the layout of the ranges of a rule.
func (l Layout) Under(rule *placementpb.Rule) Layout {
	l.target = cmp.Or(int(rule.Replicas), l.replicas)
	l.voters, l.copies = min(l.voting, l.target), min(l.holding, l.target)
	l.rule, l.straddles = rule, false
	return l.WithLeaders(rule)
}

// WithLeaders returns the layout in which a group should have a voter that a rule prefers as its leader.
func (l Layout) WithLeaders(rule *placementpb.Rule) Layout {
	l.leaders = nil
	if len(rule.Leader) > 0 {
		l.leaders = rule
	}
	return l
}

// Replicas returns the most voters that a group gets, however many members there are.
func (l Layout) Replicas() int { return l.target }

// prefers reports whether a member may be the one that leads. Without labels for leaders, each may.
func (l Layout) prefers(m *Member) bool { return m != nil && l.leaders.Prefers(m.Node) }

// HasPreferred reports whether some member that could hold the layout's ranges should lead them.
func (l Layout) HasPreferred() bool {
	return countMembers(l.members, func(m *Member) bool { return l.isCandidate(m) && l.prefers(m) }) > 0
}

// lacksLeader reports whether no voter of a group should lead it, apart from the one on the node except.
func (l Layout) lacksLeader(d *rangepb.RangeDescriptor, except uint64) bool {
	return l.leaders != nil && !slices.ContainsFunc(d.Replicas, func(r *rangepb.Replica) bool {
		m := l.member(r.NodeId)
		return !r.Learner && r.NodeId != except && l.prefers(m) && m.votes()
	})
}

// BoundariesIn returns the ends of rules at which a range must be split.
func (l Layout) BoundariesIn(d *rangepb.RangeDescriptor) [][]byte {
	first, atStart := slices.BinarySearchFunc(l.boundaries, d.Start, bytes.Compare)
	inside := l.boundaries[first+count(atStart):]
	if len(d.End) == 0 {
		return inside
	}
	end, _ := slices.BinarySearchFunc(inside, d.End, bytes.Compare)
	return inside[:end]
}

// IsRuleBoundary reports whether a rule's prefix begins or ends at a key.
func (l Layout) IsRuleBoundary(key []byte) bool {
	_, found := slices.BinarySearchFunc(l.boundaries, key, bytes.Compare)
	return found
}

// admits reports whether the rule of the layout lets a member hold its ranges.
func (l Layout) admits(m *Member) bool { return l.rule.Admits(m.Node) }

// Candidates counts the members that could hold the layout's ranges for good, whether they are up or not.
func (l Layout) Candidates() int { return countMembers(l.members, l.isCandidate) }

func (l Layout) isCandidate(m *Member) bool { return m.votes() && !m.Draining && l.admits(m) }

// Shortfall is how a range differs from what its rule asks for.
type Shortfall struct {
	// Straddles: it must be split first. Copies is how many replicas it must gain, and Surplus how many it must lose besides.
	Straddles       bool
	Copies, Surplus int
}

// Shortfall compares a range with its rule. It is zero if the range obeys it.
func (l Layout) Shortfall(d *rangepb.RangeDescriptor) Shortfall {
	l = l.For(d)
	admitted, misplaced := 0, 0
	for _, r := range d.Replicas {
		m := l.member(r.NodeId)
		switch {
		case m == nil || !l.admits(m):
			misplaced++
		case !r.Learner:
			admitted++
		}
	}
	s := Shortfall{Straddles: l.straddles, Copies: max(l.voters-admitted, 0)}
	s.Surplus = max(misplaced-s.Copies, 0)
	if s.Copies == 0 && l.lacksLeader(d, 0) && l.HasPreferred() {
		s.Copies = 1
	}
	if incoming, _ := d.Move(); incoming == nil {
		s.Surplus += max(admitted-l.voters, 0)
	}
	return s
}
