package planner

import (
	"slices"

	"github.com/hawser-kv/hawser/proto/rangepb"
)

// measure is what balancing evens out.
type measure uint8

const (
	byBytes measure = iota
	byLoad
	// byCount is for an operator's request to scatter ranges.
	byCount
)

// of returns the measure of a range.
func (m measure) of(r *Range) float64 {
	switch m {
	case byBytes:
		return float64(r.weight())
	case byLoad:
		return r.Load
	}
	return 1
}

// A member may differ from its quota by a share of all that it should hold, or else by a least gap.
const (
	bytesTolerance, thoroughTolerance = 0.08, 0.04
	// loadTolerance is halved beside a saturated member, which limits the whole cluster. That is not so for a link, which leaders
	// can even out without any copy.
	loadTolerance = 0.2
	// leastGapBytes falls to one part in gapDivisor of range-max-bytes. A rebalance has none.
	leastGapBytes, gapDivisor = 32 << 20, 8
	// Below ampleCapacity, that gap and the size of a range that moves for its load fall with the smallest disk, down to leastCapacity.
	ampleCapacity, leastCapacity = 2 << 30, 256 << 20
	// A cut leaves both sides leastPieceShare of a member's amount, and leastPieceBytes.
	leastPieceShare, leastPieceBytes = 0.03, 1 << 20
)

// leastBytesGap returns the difference from a quota below which no move is worth its while.
func (s *step) leastBytesGap() float64 {
	if s.MaxBytes > 0 {
		return min(float64(s.MaxBytes/gapDivisor), s.scale*leastGapBytes)
	}
	return s.scale * leastGapBytes
}

// scaleOf returns the factor for the sizes that count as small. It is below 1 beside a volume that they would fill before anything moves.
func scaleOf(members []Member) float64 {
	least := int64(ampleCapacity)
	for i := range members {
		if m := &members[i]; m.Capacity > 0 && m.accepts() {
			least = min(least, m.Capacity)
		}
	}
	return float64(max(least, leastCapacity)) / ampleCapacity
}

// class is the ranges of a rule that are balanced together, by one measure.
type class struct {
	*step
	layout  Layout
	domain  *domain
	measure measure
	// takers and zones are the domain's. zoneLimit is higher than its if some zone lacks the space.
	takers, zones []int
	isTaker       []bool
	zoneLimit     int
	// present has the ranges where they are, with the moves in progress finished. total is their measure, and bytes their weight.
	present      *draft
	total, bytes float64
	// besides is what each member holds apart from the class, and quotas what it should hold of it. weights are the members' capacities.
	besides, quotas, weights []float64
	leastPiece               float64
}

// newClass returns the class of some ranges of a domain, or nil if there is nothing to choose.
func (s *step) newClass(d *domain, m measure, ranges []int) *class {
	if len(ranges) == 0 || len(d.takers) < d.layout.voters || len(s.Members) <= d.layout.voters {
		return nil
	}
	members := len(s.layout.members)
	c := &class{step: s, layout: d.layout, domain: d, measure: m, takers: d.takers, zones: d.zones, isTaker: make([]bool, members)}
	for _, n := range d.takers {
		c.isTaker[n] = true
	}
	c.present, c.besides = &draft{class: c, held: make([]float64, members)}, make([]float64, members)
	for at, i := range ranges {
		r := &s.Ranges[i]
		origin := s.setOf(r)
		c.present.segments = append(c.present.segments, segment{index: i, to: 1, amount: m.of(r), origin: origin})
		c.present.relocate(at, origin)
		c.total += m.of(r)
		c.bytes += float64(r.weight())
	}
	if m != byCount {
		for n, all := range s.planned(m) {
			c.besides[n] = max(all-c.present.held[n], 0)
		}
	}
	c.leastPiece = leastPieceShare * c.total * float64(d.layout.voters) / float64(len(d.takers))
	if m == byBytes {
		c.leastPiece = max(c.leastPiece, leastPieceBytes)
	}
	if !c.setQuotas() {
		return nil
	}
	return c
}

// setOf returns the members that keep a range once its move has ended. A leaving member is none.
func (s *step) setOf(r *Range) (members set) {
	from, to := r.PendingMove()
	add := func(node uint64) {
		at, known := s.layout.index[node]
		if known && !s.layout.members[at].Role.Leaving() && int(members.size) < len(members.at) {
			members = members.with(uint16(at))
		}
	}
	for _, replica := range r.Desc.Replicas {
		if replica.NodeId != from && replica.NodeId != to {
			add(replica.NodeId)
		}
	}
	add(to)
	return members
}

// planned returns what each member holds once all goals are reached.
func (s *step) planned(m measure) []float64 {
	held := make([]float64, len(s.layout.members))
	for n, member := range s.layout.members {
		held[n] = m.of(&Range{Group: Group{Bytes: member.Bytes}, Load: member.Load})
	}
	for i, goal := range s.goals {
		if goal == nil {
			continue
		}
		amount, origin := m.of(&s.Ranges[i]), s.setOf(&s.Ranges[i])
		for _, n := range origin.all() {
			held[n] -= amount
		}
		for _, p := range goal.parts {
			for _, node := range p.nodes {
				held[s.layout.index[node]] += p.share * amount
			}
		}
	}
	return held
}

// isDraftable reports whether a draft may place a range. Each replica must work, or be due to go.
func (s *step) isDraftable(i int) bool {
	r := &s.Ranges[i]
	members := s.setOf(r)
	if !r.Sized || r.Merging || len(r.Corrupt) > 0 || int(members.size) > s.domainOf[i].layout.voters || !s.layout.MayHaveQuorum(&r.Group) {
		return false
	}
	return !slices.ContainsFunc(members.all(), func(n uint16) bool {
		m := &s.layout.members[n]
		return !m.Lost && !m.Draining && (!m.accepts() || m.Unreported)
	})
}

// isCuttable reports whether a draft may cut a range. Load is worth that only on a saturated member, and
// behind a full link it has been cut finely already.
func (c *class) isCuttable(i int) bool {
	r := &c.Ranges[i]
	switch c.measure {
	case byBytes:
		return !r.Uncuttable
	case byLoad:
		return !r.Indivisible && !c.heat.linkFull && c.heat.strains(r)
	}
	return false
}

// density returns the measure of a range for each of its bytes.
func (c *class) density(i int) float64 {
	return c.measure.of(&c.Ranges[i]) / float64(c.Ranges[i].weight())
}

// margin returns how far a taker may be from its quota.
func (c *class) margin(n int) float64 {
	all := c.quotas[n] + c.besides[n]
	excess := float64(c.layout.members[n].Excess)
	switch {
	case c.measure == byCount:
		return 0.5
	case c.measure == byLoad && len(c.heat.strained) > 0 && !c.heat.linkFull:
		return max(loadTolerance/2*all, minHotLoad/2)
	case c.measure == byLoad && c.heat.busy:
		return max(loadTolerance*all, minHotLoad/2)
	case c.measure == byLoad:
		return max(loadTolerance*all, minLoad/2)
	case excess > 0:
		return min(max(bytesTolerance*all, 1), excess/2)
	case c.Thorough:
		return max(thoroughTolerance*all, replicaOverhead/2)
	}
	return max(bytesTolerance*all, c.leastBytesGap())
}

// inZone counts the members of a set in a zone.
func (c *class) inZone(s *set, zone int) (n int) {
	for _, m := range s.all() {
		n += count(c.zones[m] == zone)
	}
	return n
}

// canLead reports whether a set has a member that should lead, or no taker should.
func (c *class) canLead(s *set) bool {
	return !c.domain.hasLeaders || slices.ContainsFunc(s.all(), func(n uint16) bool { return c.isTaker[n] && c.layout.prefers(&c.layout.members[n]) })
}

// allows reports whether a range of the class may stay on a set.
func (c *class) allows(s *set) bool {
	return int(s.size) == c.layout.voters && c.canLead(s) && !slices.ContainsFunc(s.all(), func(n uint16) bool {
		return !c.isTaker[n] || c.inZone(s, c.zones[n]) > c.zoneLimit
	})
}

// draftGoals gives goals to the ranges of each class that has none left. Load comes first, and the bytes are evened out around it.
// A draft without a member that is back in a moment would move data twice, so only a full disk does not wait for it.
func (s *step) draftGoals() {
	for _, m := range []measure{byLoad, byBytes} {
		for _, d := range s.domains {
			if len(d.silent) > 0 && !slices.ContainsFunc(d.takers, func(n int) bool { return s.Members[n].Excess > 0 }) {
				continue
			}
			if c := s.newClass(d, m, s.awaitingDraft(d, m)); c != nil {
				c.balance(func(i int, goal *Goal) { s.goals[i] = goal })
			}
		}
	}
}

// awaitingDraft returns the ranges of a domain that may be drafted by a measure now. A cluster with a full link cannot wait for its slowest copy,
// so it drafts on from where the goals will lead. It does wait while much of its load is about to be divided.
func (s *step) awaitingDraft(d *domain, m measure) (ranges []int) {
	dividing, impatient := 0.0, m == byLoad && s.heat.linkFull
	for _, i := range d.ranges {
		r := &s.Ranges[i]
		switch goal := s.goals[i]; {
		case goal != nil && goal.measure == m && !impatient:
			return nil
		case goal != nil || s.measureOf(i) != m:
		case m == byLoad && s.heat.isCoarse(r):
			dividing += r.Load
		case m == byLoad && r.Fresh && !s.heat.linkFull:
			return nil
		case m == byLoad && s.needsTrim(i):
		case !s.isPinned(i) && s.isDraftable(i):
			ranges = append(ranges, i)
		}
	}
	if dividing > d.load/4 {
		return nil
	}
	return ranges
}

// Scatter returns the goals that give each member equally many of the ranges from first up to end, as far as their rules allow.
func Scatter(c *Cluster, first, end int) (actions []Action) {
	s := newStep(c, true)
	for _, d := range s.domains {
		ranges := slices.DeleteFunc(slices.Clone(d.ranges), func(i int) bool { return i < first || i >= end || !s.isDraftable(i) })
		if class := s.newClass(d, byCount, ranges); class != nil {
			class.balance(func(i int, goal *Goal) {
				goal.Cause = Cause{rangepb.MoveReason_MOVE_REASON_REQUESTED, "an operator has asked to scatter its prefix"}
				actions = append(actions, Action{Kind: KindGoal, Range: i, Goal: goal})
			})
		}
	}
	return actions
}
