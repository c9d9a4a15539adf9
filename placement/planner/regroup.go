package planner

import (
	"cmp"
	"math"
	"slices"

	"github.com/hawser-kv/hawser/proto/rangepb"
)

// A search relocates ranges in a draft, always for the member that is furthest from the mean. It may
// open a copyset, and then empties the lightest ones until the limit of partners holds. Its result is
// the best draft on the way, which has fewer excess partners than the cluster, or as many and a lower
// cost. So searches end while sizes and loads are constant.
const (
	// A search begins when a member is further from the mean than a band, and aims for a part of it.
	bytesBand = 0.08
	loadBand  = 0.2
	aim       = 0.75
	// Each move must bridge minBytesGap of the mean, or strangerGap if it adds partners.
	minBytesGap = 0.02
	strangerGap = 0.06
	// strangerDiscount ranks a move lower for each partner that it adds.
	strangerDiscount = 2.0
	// copyPrice is the cost of copying the mean bytes. detourPrice is the fullness that one more
	// move is worth to a range whose copyset is emptied.
	copyPrice   = 0.02
	detourPrice = 0.2
	// These bound the work: the copysets opened, the relocations, and the member's copysets that
	// are tried for a relocation of several replicas.
	opensPerMember      = 3
	relocationsPerRange = 8
	jumpSets            = 4
)

// measure is bytes or load, with its margins in the same unit.
type measure struct {
	of                                  func(*Member) float64
	mean, scale, band, gap, strangerGap float64
	reason                              rangepb.MoveReason
}

// regrouper is the state of one search. best describes the best prefix of journal.
type regrouper struct {
	*draft
	heat     *heat
	measures [2]measure
	opened   []*copyset
	dropped  map[nodes]bool
	journal  []relocation
	best     struct {
		length, excess int
		cost           float64
	}
	options []option
	values  []float64
}

type relocation struct {
	index  int32
	to     *copyset
	reason rangepb.MoveReason
}

// option is a relocation of some range. strangers counts the pairs of partners that it adds.
type option struct {
	from      *copyset
	to        nodes
	score     float64
	strangers int
}

// regroup returns the goals that, beside those already pursued, keep the limit of partners and balance the members.
func regroup(b *balancer, pursued []Action) []Action {
	floor := 0.0
	if !b.Thorough {
		floor = float64(b.MaxBytes / minBytesDivisor)
	}
	g := &regrouper{draft: newDraft(b.step, pursued), heat: &b.heat, dropped: map[nodes]bool{}, values: make([]float64, len(b.Members))}
	g.measures = [2]measure{
		{func(m *Member) float64 { return float64(m.Bytes) }, b.all.bytes, b.bytesScale, max(bytesBand*b.all.bytes, floor/2), max(minBytesGap*b.all.bytes, floor), max(strangerGap*b.all.bytes, floor), rangepb.MoveReason_MOVE_REASON_BYTES},
		{func(m *Member) float64 { return m.Load }, b.all.load, b.loadScale, max(b.heat.tolerance()*loadBand*b.all.load, b.loadFloor/2), max(b.loadGap/2, b.loadFloor), b.loadGap, rangepb.MoveReason_MOVE_REASON_LOAD},
	}
	stuck := make([]bool, 2*len(g.members))
	if _, m := g.worst(stuck, 1); m == nil && g.excess() == 0 {
		return nil
	}
	g.best.excess, g.best.cost = g.excess(), g.cost()
	g.trim()
	for progress := true; progress; {
		progress = false
		clear(stuck)
		for len(g.journal) < relocationsPerRange*len(g.ranges) {
			n, m := g.worst(stuck, aim)
			if m == nil {
				break
			}
			if g.improve(n, m) {
				progress = true
			} else {
				stuck[2*int(n)+count(m == &g.measures[1])] = true
			}
		}
	}
	return g.goals()
}

// worst returns the member that is most bands from a mean, or a nil measure if none exceeds bands.
func (g *regrouper) worst(stuck []bool, bands float64) (n uint16, by *measure) {
	for i := range g.members {
		member := &g.members[i]
		if !member.accepts() {
			continue
		}
		for k := range g.measures {
			m := &g.measures[k]
			if off := math.Abs(m.of(member)-m.mean) / m.band; off > bands && !stuck[2*i+k] {
				n, by, bands = uint16(i), m, off
			}
		}
	}
	return n, by
}

// cost is the measure that balancing lowers, plus a price for the copies.
func (g *regrouper) cost() float64 {
	cost := copyPrice * float64(g.copied) / g.measures[0].scale
	for i := range g.members {
		for k := range g.measures {
			m := &g.measures[k]
			off := (m.of(&g.members[i]) - m.mean) / m.scale
			cost += off * off
		}
	}
	return cost
}

func (g *regrouper) move(i int32, to *copyset, reason rangepb.MoveReason) {
	g.relocate(i, to)
	g.journal = append(g.journal, relocation{i, to, reason})
}

func (g *regrouper) noteBest() {
	if excess, cost := g.excess(), g.cost(); excess < g.best.excess || excess == g.best.excess && cost < g.best.cost {
		g.best.length, g.best.excess, g.best.cost = len(g.journal), excess, cost
	}
}

// goals returns where the best draft differs from the cluster.
func (g *regrouper) goals() (goals []Action) {
	last := make([]*relocation, len(g.ranges))
	for at := range g.journal[:g.best.length] {
		last[g.journal[at].index] = &g.journal[at]
	}
	takers := countTakers(g.members)
	for i, r := range last {
		if r != nil && r.to != g.origin[i] {
			goal := &Goal{reason: r.reason, takers: takers}
			for _, n := range r.to.all() {
				goal.nodes = append(goal.nodes, g.members[n].NodeID)
			}
			goals = append(goals, Action{Kind: KindGoal, Range: i, Goal: goal})
		}
	}
	return goals
}

func (g *regrouper) strangers(set *nodes, old, n uint16) (strangers int) {
	for _, x := range set.all() {
		strangers += count(x != old && !g.arePartners(n, x))
	}
	return strangers
}

func (g *regrouper) sum(set *nodes) (sum float64) {
	for _, n := range set.all() {
		sum += g.values[n]
	}
	return sum
}

// listOptions lists the single moves, and the relocations between copysets, that bring a member
// closer to the mean.
func (g *regrouper) listOptions(n uint16, m *measure) {
	g.options = g.options[:0]
	for i := range g.members {
		g.values[i] = m.of(&g.members[i])
	}
	single := func(c *copyset, from, to uint16) {
		gap := g.values[from] - g.values[to]
		if gap <= m.gap || len(c.ranges) == 0 || overloads(g.members[from].Peak, g.members[to].Peak) {
			return
		}
		strangers := g.strangers(&c.nodes, from, to)
		if strangers > 0 && (gap <= m.strangerGap || len(g.opened) >= opensPerMember*len(g.members)) {
			return
		}
		g.options = append(g.options, option{c, c.replaced(from, to), gap / (1 + strangerDiscount*float64(strangers)), strangers})
	}
	over := g.values[n] > m.mean
	var own []*copyset
	for _, c := range g.sets {
		switch has := c.has(n); {
		case has && over:
			for to := range uint16(len(g.members)) {
				if !c.has(to) {
					single(c, n, to)
				}
			}
			fallthrough
		case has:
			own = append(own, c)
		case !over:
			for _, from := range c.all() {
				single(c, from, n)
			}
		}
	}
	slices.SortStableFunc(own, func(x, y *copyset) int { return cmp.Compare(g.sum(&x.nodes), g.sum(&y.nodes)) })
	if over {
		slices.Reverse(own)
	}
	for _, mine := range own[:min(len(own), jumpSets)] {
		for _, other := range g.sets {
			from, to := other, mine
			if over {
				from, to = mine, other
			}
			if gap := g.sum(&from.nodes) - g.sum(&to.nodes); gap > 2*m.gap && !other.has(n) {
				if moves := float64(from.distance(&to.nodes)); moves > 1 && gap > moves*m.gap {
					g.options = append(g.options, option{from, to.nodes, gap / moves, 0})
				}
			}
		}
	}
}

// improve makes the best relocation for a member, and reports whether there was one.
func (g *regrouper) improve(n uint16, m *measure) bool {
	g.listOptions(n, m)
	g.options = slices.DeleteFunc(g.options, func(o option) bool {
		return g.crowding(&o.to) > o.from.crowding || o.strangers > 0 && g.dropped[o.to]
	})
	byScore := func(x, y option) int { return cmp.Compare(y.score, x.score) }
	if len(g.options) == 0 {
		return false
	}
	if g.try(slices.MinFunc(g.options, byScore), m) {
		return true
	}
	slices.SortStableFunc(g.options, byScore)
	return slices.ContainsFunc(g.options[1:], func(o option) bool { return g.try(o, m) })
}

// try relocates the range that gains most from an option, if any does. It prefers a range that the
// draft has already moved.
func (g *regrouper) try(o option, m *measure) bool {
	var gaps [2]float64
	for k := range g.measures {
		m := &g.measures[k]
		for at := range o.to.all() {
			gaps[k] += (m.of(&g.members[o.from.at[at]]) - m.of(&g.members[o.to.at[at]])) / m.scale
		}
	}
	moves := float64(o.from.distance(&o.to))
	best, bestGain := int32(-1), 0.0
	for _, i := range o.from.ranges {
		r := &g.ranges[i]
		bytes, load := float64(r.weight())/g.measures[0].scale, r.Load/g.measures[1].scale
		bytesGain, loadGain := bytes*(gaps[0]-hysteresis*moves*bytes), load*(gaps[1]-hysteresis*moves*load)
		gain := g.heat.worth(r, bytesGain, loadGain)
		if gain <= 0 || m == &g.measures[0] && bytesGain <= 0 || m == &g.measures[1] && (loadGain <= 0 || g.heat.bulky(r)) {
			continue
		}
		if origin := g.origin[i]; origin != o.from {
			gain *= 1 + moves - float64(origin.distance(&o.to)-origin.distance(&o.from.nodes))
		}
		if gain > bestGain && g.hasRoom(i, &o.to) {
			best, bestGain = i, gain
		}
	}
	if best < 0 {
		return false
	}
	to := g.copyset(o.to)
	g.move(best, to, m.reason)
	if o.strangers > 0 {
		g.opened = append(g.opened, to)
		g.trim()
	}
	g.noteBest()
	return true
}

// trim keeps the opened and then the heaviest copysets that fit the limit, and empties the others
// as far as zones and space allow. Far above the limit, it leaves partners to spare for balancing.
func (g *regrouper) trim() {
	if g.excess() == 0 {
		return
	}
	far := g.pairs > 3*g.limit.pairs/2
	sets := g.unlinkAll()
	for _, c := range sets {
		if c.fixed {
			g.link(c)
		}
	}
	for _, c := range slices.Backward(g.opened) {
		if len(c.ranges) > 0 && !g.dropped[c.nodes] && g.fits(c, g.limit) {
			g.link(c)
		}
	}
	slices.SortStableFunc(sets, func(x, y *copyset) int { return cmp.Compare(y.bytes, x.bytes) })
	limit := g.limit
	if far {
		limit.each = 2 * (int(sets[0].size) - 1)
	}
	for _, c := range sets {
		if g.fits(c, limit) {
			g.link(c)
		}
	}
	for _, c := range sets {
		if c.linked {
			continue
		}
		g.dropped[c.nodes] = true
		for _, i := range slices.Clone(c.ranges) {
			if to := g.shelter(i); to != nil {
				g.move(i, to, rangepb.MoveReason_MOVE_REASON_COPYSET)
			} else {
				g.link(c)
				break
			}
		}
	}
	g.noteBest()
}

// shelter returns the linked copyset that suits a range best, or nil.
func (g *regrouper) shelter(i int32) (best *copyset) {
	from, origin := g.place[i], g.origin[i]
	for n := range g.members {
		g.values[n] = float64(g.members[n].Bytes)/g.measures[0].scale + g.members[n].Load/g.measures[1].scale
	}
	bestCost := math.Inf(1)
	for _, c := range g.sets {
		if cost := g.sum(&c.nodes) + detourPrice*float64(origin.distance(&c.nodes)); cost < bestCost && c.crowding <= from.crowding && g.hasRoom(i, &c.nodes) {
			best, bestCost = c, cost
		}
	}
	return best
}
