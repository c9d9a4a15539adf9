package planner

import (
	"fmt"
	"math"

	"github.com/dustin/go-humanize"

	"github.com/hawser-kv/hawser/internal/risk"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// Cause is why the planner does something.
type Cause struct {
	Reason rangepb.MoveReason
	// Detail gives the figures, in a clause.
	Detail string
}

func (m *Member) name() string {
	if name := m.Node.GetName(); name != "" {
		return fmt.Sprintf("node %q", name)
	}
	return fmt.Sprint("node ", placementpb.NodeID(m.NodeID))
}

func sizeText(bytes int64) string { return humanize.IBytes(uint64(max(bytes, 0))) }

// Explain says in sentences what the next plan does with a range, and why it does not move or merge it.
func Explain(c *Cluster, i int) (sentences []string) {
	s := newStep(c, true)
	s.plan()
	r := &c.Ranges[i]
	if _, cause := s.splitOf(i); cause.Reason != 0 {
		sentences = append(sentences, fmt.Sprintf("It is to be split, because %s.", cause.Detail))
	}
	if _, to := r.PendingMove(); to == 0 {
		sentences = append(sentences, s.explainPlace(i))
	}
	if i+1 == len(c.Ranges) {
		return sentences
	}
	next := c.Ranges[i+1].Desc.RangeId
	if apart := s.keepsApart(i); apart != nothing && !r.MergeRequested {
		return append(sentences, fmt.Sprintf("It does not merge with range %d, because %s.", next, apart))
	}
	return append(sentences, fmt.Sprintf("It merges with range %d once both are on the same nodes, and all their replicas answer.", next))
}

// explainPlace says why a range that has no move is to get one, or stays.
func (s *step) explainPlace(i int) string {
	r := &s.Ranges[i]
	switch {
	case !s.layout.MayHaveQuorum(&r.Group):
		return "It cannot move, because it has lost its quorum."
	case s.goals[i] != nil:
		return fmt.Sprintf("It waits for its turn to move, because %s.", s.goals[i].Detail)
	case s.layout.Steady(&r.Group):
		return fmt.Sprintf("It stays where it is, because %s.", s.whyItStays(i))
	case s.domainOf[i] != nil && s.layout.IsStranded(r.Group):
		return fmt.Sprintf("It needs another node, but none is up, has free space, meets rule %s and keeps its zones.", s.layout.RuleFor(r.Desc.Start).Name)
	}
	return "Its replicas are about to change."
}

// whyItStays returns the clause for a steady range without a goal.
func (s *step) whyItStays(i int) string {
	r, d := &s.Ranges[i], s.domainOf[i]
	switch {
	case s.Paused:
		return "the planner is off"
	case r.Pinned:
		return "an operator has placed it in the last ten minutes"
	case !s.layout.AllHeard(r.Desc):
		return "one of its nodes is down"
	case d == nil || !s.balances():
		return "the planner waits for a joining node, or for the sizes and boundaries of the ranges"
	case !d.hasChoice():
		clause := fmt.Sprintf("it needs %s, and only %d can take it now", risk.Amount(d.layout.voters, "node"), len(d.takers))
		if rule := s.layout.RuleFor(r.Desc.Start); len(rule.Require)+len(rule.Forbid) > 0 {
			clause += " under rule " + rule.Name
		}
		return clause
	}
	m := s.measureOf(i)
	c := s.newClass(d, m, s.awaitingDraft(d, m))
	if c == nil {
		return "other ranges move first, or the other nodes lack the space"
	}
	now := c.present.rate()
	if !now.even {
		return c.cause(now).Detail + ", but no move of it would help enough"
	}
	if m == byLoad {
		return fmt.Sprintf("its %.0f%% of the load leaves every node within %.0f%% of its share, or within the noise", 100*r.Load/d.load, 100*loadTolerance)
	}
	return fmt.Sprintf("no node is far enough from its share: %s is %s from it, and moves begin at %s",
		s.layout.members[now.worst].name(), sizeText(int64(math.Abs(c.present.surplus(now.worst)))), sizeText(int64(c.margin(now.worst))))
}

// IsStranded reports whether a group is not as it should be, and not even a piece of it could take a step.
func (l Layout) IsStranded(g Group) bool {
	change, wait := l.Next(g.nextCopied())
	return change == nil && !wait && !l.Steady(&g)
}
