package planner

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/hawser-kv/hawser/proto/rangepb"
)

const (
	// A draft for balance must leave at most keptUnevenness, so that drafts end and noise moves nothing.
	keptUnevenness = 0.7
	// One set or seam less is worth copying seamPrice times what a member holds. With more than
	// pricedSets that falls, since a long line of sets is expensive to shift.
	seamPrice, pricedSets = 0.5, 3
)

// rated is a draft with its rating.
type rated struct {
	*draft
	rating
}

// balance visits the goals of the best draft, if the class needs one and that is an improvement.
func (c *class) balance(visit func(index int, goal *Goal)) {
	now := c.present.rate()
	if now.strays == 0 && now.even && !c.isScattered(now) {
		return
	}
	drafts := []*draft{c.shifted()}
	if sets := c.fewestSets(); len(sets) > 0 {
		drafts = append(drafts, c.regrouped(sets), c.linedUp(sets))
	}
	var better []rated
	for _, d := range drafts {
		if r := d.rate(); c.improves(now, r) {
			better = append(better, rated{d, r})
		}
	}
	if len(better) > 0 {
		slices.MinFunc(better, c.compare).goalsOf(c.cause(now), visit)
	}
}

// isScattered reports whether a layout should be made simpler for that reason alone: it has more spans than members, or so many sets that any few
// failures would stop some range. A small cluster has that anyway.
func (c *class) isScattered(r rating) bool {
	members := len(c.takers)
	manySets := members > 2*c.layout.voters+1 && r.sets > 2*members
	return c.measure == byBytes && !c.Upgrading && (r.seams >= members || manySets)
}

// improves reports whether a draft is worth its moves. Each case lowers one quantity and raises no earlier one, so drafts form no cycle.
func (c *class) improves(now, r rating) bool {
	switch {
	case now.strays > 0 || r.strays > 0:
		return r.strays == 0
	case !now.even && (r.even || r.unevenness < keptUnevenness*now.unevenness):
		return true
	}
	return c.isScattered(now) && r.sets+r.seams < now.sets+now.seams && (r.even || r.unevenness <= now.unevenness)
}

// compare puts the better of two drafts first. An even one beats any other, and a simple one a scattered one. The cost decides among those that are about as even.
func (c *class) compare(a, b rated) int {
	muchEvener := func(x, y rated) int { return count(!y.even && x.unevenness < keptUnevenness*y.unevenness) }
	return cmp.Or(
		count(b.even)-count(a.even),
		muchEvener(b, a)-muchEvener(a, b),
		count(c.isScattered(a.rating))-count(c.isScattered(b.rating)),
		cmp.Compare(c.cost(a.rating), c.cost(b.rating)),
	)
}

// cost is what a draft copies, in members, plus a price for each set and seam. Over full links only the copies count.
func (c *class) cost(r rating) float64 {
	sets := float64(len(c.takers)) / float64(c.layout.voters)
	price := seamPrice * min(pricedSets/sets, 1)
	if c.Upgrading || c.measure == byLoad && c.heat.linkFull {
		price = 0
	}
	return r.copied/(c.bytes/sets) + price*float64(r.sets+r.seams)
}

// cause says why the class is drafted, by the most urgent of its faults.
func (c *class) cause(now rating) Cause {
	for _, s := range c.present.segments {
		if !c.allows(&s.place) {
			return c.causeOfStray(&s.place)
		}
	}
	m := &c.layout.members[now.worst]
	surplus := c.present.surplus(now.worst)
	off := fmt.Sprintf("%.0f%% more", 100*surplus/max(c.quotas[now.worst]+c.besides[now.worst], c.margin(now.worst)))
	if surplus < 0 {
		off = fmt.Sprintf("%.0f%% less", -100*surplus/(c.quotas[now.worst]+c.besides[now.worst]))
	}
	switch {
	case now.even:
		return Cause{rangepb.MoveReason_MOVE_REASON_COPYSET, fmt.Sprintf("the data lies in %d spans on %d sets of nodes, and fewer cost less", now.seams+1, now.sets)}
	case c.measure == byLoad:
		return Cause{rangepb.MoveReason_MOVE_REASON_LOAD, fmt.Sprintf("%s has %s load than its share", m.name(), off)}
	case m.Excess > 0:
		return Cause{rangepb.MoveReason_MOVE_REASON_DISK_SPACE, fmt.Sprintf("%s is nearly full, and must give %s away", m.name(), sizeText(m.Excess))}
	}
	return Cause{rangepb.MoveReason_MOVE_REASON_BYTES, fmt.Sprintf("%s holds %s than its share", m.name(), off)}
}

// causeOfStray says why a set is not allowed. Layout.Next makes the moves that must be made, so those of the goals only keep the balance.
func (c *class) causeOfStray(s *set) Cause {
	for _, n := range s.all() {
		m := &c.layout.members[n]
		switch crowd := c.inZone(s, c.zones[n]); {
		case m.Lost || m.Draining || !c.layout.admits(m):
			return Cause{rangepb.MoveReason_MOVE_REASON_BYTES, fmt.Sprintf("the other nodes share the data that leaves %s", m.name())}
		case !c.isTaker[n]:
			return Cause{rangepb.MoveReason_MOVE_REASON_ZONE, fmt.Sprintf("%s has no zone, so it may fail with any", m.name())}
		case crowd > c.zoneLimit:
			return Cause{rangepb.MoveReason_MOVE_REASON_ZONE, fmt.Sprintf("zone %q has %d of a range's %d replicas", m.Zone, crowd, s.size)}
		}
	}
	if !c.canLead(s) {
		return Cause{rangepb.MoveReason_MOVE_REASON_RULE, fmt.Sprintf("a range has no node that rule %s wants as its leader", c.layout.rule.Name)}
	}
	return Cause{rangepb.MoveReason_MOVE_REASON_BYTES, fmt.Sprintf("the nodes share the new replicas of ranges that have %d of %d", s.size, c.layout.voters)}
}
