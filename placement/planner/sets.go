package planner

import (
	"cmp"
	"slices"

	"github.com/hawser-kv/hawser/proto/placementpb"
)

// set is the members of a range, as ascending indexes into the layout's members.
type set struct {
	at   [placementpb.MaxReplicas]uint16
	size uint16
}

func (s *set) all() []uint16     { return s.at[:s.size] }
func (s *set) has(n uint16) bool { return slices.Contains(s.all(), n) }

// with returns the set with one more member.
func (s set) with(n uint16) set {
	s.at[s.size] = n
	s.size++
	slices.Sort(s.all())
	return s
}

// without returns the set with one member less.
func (s set) without(n uint16) set {
	s.size = uint16(len(slices.DeleteFunc(s.all(), func(m uint16) bool { return m == n })))
	return s
}

// distance returns how many copies take a range from one set to another.
func (s *set) distance(to *set) (copies int) {
	for _, n := range to.all() {
		copies += count(!s.has(n))
	}
	return copies
}

// allotment is a set with an amount of some measure.
type allotment struct {
	set
	amount float64
}

// roundingShare of the mean quota is not worth a set of its own.
const roundingShare = 0.03

// fewestSets returns few sets, with amounts that give each taker about its quota. It takes one set after another, each
// as far as the remaining quotas can still be met. That fills a member or leaves one that all further sets must have, so
// there are about as many sets as members at most, and members with equal quotas form sets that share none. The sets that hold most now come first.
func (c *class) fewestSets() (sets []allotment) {
	p := &peeling{class: c, left: slices.Clone(c.quotas), rest: c.total}
	p.rounding = roundingShare * c.total * float64(c.layout.voters) / float64(len(c.takers))
	present := c.present.allotments()
	for _, a := range present {
		if amount := p.most(&a.set); c.allows(&a.set) && amount > p.rounding {
			sets = append(sets, p.take(a.set, amount))
		}
	}
	for p.rest > p.rounding {
		next := p.pick(present)
		if int(next.size) < c.layout.voters {
			break
		}
		sets = append(sets, p.take(next, max(p.most(&next), p.rounding)))
	}
	for i := range sets {
		sets[i].amount *= c.total / (c.total - p.rest)
	}
	return mergeAllotments(sets)
}

// mergeAllotments adds up the amounts of each set, and returns the largest first.
func mergeAllotments(all []allotment) (merged []allotment) {
	index := map[set]int{}
	for _, a := range all {
		if at, known := index[a.set]; known {
			merged[at].amount += a.amount
		} else {
			index[a.set], merged = len(merged), append(merged, a)
		}
	}
	slices.SortStableFunc(merged, func(a, b allotment) int { return cmp.Compare(b.amount, a.amount) })
	return merged
}

// peeling is the state of fewestSets.
type peeling struct {
	*class
	// left is what each member still lacks of its quota, and rest what has no set yet.
	left           []float64
	rest, rounding float64
}

// leftInZones returns the sums of left, by the number of the zone.
func (p *peeling) leftInZones() []float64 {
	sums := make([]float64, len(p.left))
	for n, left := range p.left {
		sums[p.zones[n]] += left
	}
	return sums
}

// most returns the largest amount for a set after which no member and no zone lacks more than it can get.
func (p *peeling) most(s *set) float64 {
	most := p.rest
	for _, n := range s.all() {
		most = min(most, p.left[n])
	}
	if most <= 0 {
		return 0
	}
	for n, left := range p.left {
		if !s.has(uint16(n)) {
			most = min(most, p.rest-left)
		}
	}
	for zone, left := range p.leftInZones() {
		if unused := p.zoneLimit - p.inZone(s, zone); unused > 0 && left > 0 {
			most = min(most, (float64(p.zoneLimit)*p.rest-left)/float64(unused))
		}
	}
	return most
}

func (p *peeling) take(s set, amount float64) allotment {
	amount = min(amount, p.rest)
	p.rest -= amount
	for _, n := range s.all() {
		p.left[n] = max(p.left[n]-amount, 0)
	}
	return allotment{s, amount}
}

// pick returns the next set, whose first member should lead. Members and zones that all further sets must have come first, then the members that lack most,
// and among equals those that share most data with the ones before.
func (p *peeling) pick(present []allotment) (s set) {
	inZones, shared := p.leftInZones(), make([]float64, len(p.left))
	urgency := func(n int) int {
		return 2*count(p.left[n] >= p.rest-p.rounding) + count(inZones[p.zones[n]] >= float64(p.zoneLimit)*p.rest-p.rounding)
	}
	for range p.layout.voters {
		best := -1
		for _, n := range p.takers {
			if s.has(uint16(n)) || p.inZone(&s, p.zones[n]) >= p.zoneLimit || p.left[n] <= 0 || !p.canLead(new(s.with(uint16(n)))) {
				continue
			}
			if best < 0 || cmp.Or(urgency(n)-urgency(best), int((p.left[n]-p.left[best])/p.rounding), cmp.Compare(shared[n], shared[best])) > 0 {
				best = n
			}
		}
		if best < 0 {
			break
		}
		s = s.with(uint16(best))
		for i := range present {
			if a := &present[i]; a.has(uint16(best)) {
				for _, n := range a.all() {
					shared[n] += a.amount
				}
			}
		}
	}
	return s
}
