package planner

import (
	"cmp"
	"math"
	"slices"
)

// overfill is the part by which a set may exceed its amount, so that a nearly empty range stays beside its neighbours.
const overfill = 0.001

// regrouped returns a draft on some sets in which as much as possible stays where it is. The rest goes to the nearest set that lacks it.
func (c *class) regrouped(sets []allotment) *draft {
	d, lacks, index := c.present.clone(), make([]float64, len(sets)), map[set]int{}
	spare := make([]float64, len(sets))
	for i, a := range sets {
		lacks[i], spare[i], index[a.set] = a.amount, overfill*a.amount, i
	}
	// The segments with the most bytes for their amount stay first.
	slices.SortStableFunc(d.segments, func(a, b segment) int { return cmp.Compare(c.density(a.index), c.density(b.index)) })
	var leaving []int
	for at := range len(d.segments) {
		i, listed := index[d.segments[at].place]
		switch {
		case listed && d.canCut(at, lacks[i]):
			leaving = append(leaving, d.cut(at, lacks[i]))
			lacks[i] = 0
		case listed && d.segments[at].amount < 2*lacks[i]:
			lacks[i] -= d.segments[at].amount
		case listed && d.segments[at].amount <= spare[i]:
			spare[i] -= d.segments[at].amount
		default:
			leaving = append(leaving, at)
		}
	}
	if c.measure == byLoad { // Whole ranges even out best if the largest go first.
		slices.SortStableFunc(leaving, func(a, b int) int { return cmp.Compare(d.segments[b].amount, d.segments[a].amount) })
	}
	for _, at := range leaving {
		for at >= 0 {
			i, rest := d.nearest(at, sets, lacks), -1
			if d.canCut(at, lacks[i]) {
				rest = d.cut(at, lacks[i])
			}
			d.relocate(at, sets[i].set)
			lacks[i] -= d.segments[at].amount
			at = rest
		}
	}
	return d.finish()
}

// nearest returns the set that needs the fewest copies of a segment, among those that lack most of it or a piece. If none
// does, it returns the one that lacks most.
func (d *draft) nearest(at int, sets []allotment, lacks []float64) (best int) {
	s := &d.segments[at]
	copies := func(i int) int {
		if lacks[i] < 0.75*s.amount && !d.canCut(at, lacks[i]) {
			return math.MaxInt8
		}
		return s.origin.distance(&sets[i].set)
	}
	for i := range sets {
		if cmp.Or(copies(i)-copies(best), cmp.Compare(lacks[best], lacks[i])) < 0 {
			best = i
		}
	}
	return best
}

// linedUp returns the draft in which each of some sets has one span. They follow each other as their members' data does now.
func (c *class) linedUp(sets []allotment) *draft {
	centres := c.centres(sets)
	sets = slices.SortedStableFunc(slices.Values(sets), func(a, b allotment) int { return cmp.Compare(centres[a.set], centres[b.set]) })
	d, lack := c.present.clone(), sets[0].amount
	for at := range len(d.segments) {
		for at >= 0 {
			rest, isLast := -1, len(sets) == 1
			switch {
			case isLast:
			case d.canCut(at, lack):
				rest = d.cut(at, lack)
			case d.segments[at].amount > 2*lack:
				sets = sets[1:]
				lack += sets[0].amount
				continue
			}
			d.relocate(at, sets[0].set)
			lack -= d.segments[at].amount
			at = rest
		}
	}
	return d.finish()
}

// centres returns where in the class the data of each set's members lies. A range counts for much more with each
// member that it shares with the set. A set of new members lies in the middle, where it displaces least.
func (c *class) centres(sets []allotment) map[set]float64 {
	const sharingFactor = 16
	sums, weights, before := make([]float64, len(sets)), make([]float64, len(sets)), 0.0
	setsOf := make([][]int, len(c.quotas))
	for i := range sets {
		sums[i], weights[i] = c.total/2*1e-9, 1e-9
		for _, n := range sets[i].all() {
			setsOf[n] = append(setsOf[n], i)
		}
	}
	for at := range c.present.segments {
		s := &c.present.segments[at]
		for _, n := range s.origin.all() {
			for _, i := range setsOf[n] {
				weight := s.amount * math.Pow(sharingFactor, float64(c.layout.voters-s.origin.distance(&sets[i].set)))
				sums[i] += weight * (before + s.amount/2)
				weights[i] += weight
			}
		}
		before += s.amount
	}
	centres := map[set]float64{}
	for i := range sets {
		centres[sets[i].set] = sums[i] / weights[i]
	}
	return centres
}
