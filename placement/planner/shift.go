package planner

import (
	"cmp"
	"math"
	"slices"
)

// shifted returns the draft that copies least. It replaces single members of segments: first those that must go,
// and then that of the fullest member by the emptiest, until they are close to their quotas.
func (c *class) shifted() *draft {
	s := &shifting{draft: c.present.clone(), on: make([][]int, len(c.quotas)), known: map[set]bool{}}
	for at := range s.segments {
		s.known[s.segments[at].place] = true
	}
	for at := 0; at < len(s.segments); at++ { // Cuts add segments.
		s.mend(at)
	}
	for at := range s.segments {
		s.index(at)
	}
	givers := slices.Clone(c.takers)
	for moves := 0; len(givers) > 0 && moves < 4*len(s.segments)+2*len(c.takers); moves++ {
		from := slices.MaxFunc(givers, s.bySurplus)
		if !s.relieve(from) {
			givers = slices.DeleteFunc(givers, func(n int) bool { return n == from })
		}
	}
	return s.finish()
}

// shifting is the state of shifted.
type shifting struct {
	*draft
	// on lists the segments that each member has or has had. known are the sets so far.
	on    [][]int
	known map[set]bool
}

func (s *shifting) bySurplus(a, b int) int { return cmp.Compare(s.surplus(a), s.surplus(b)) }

func (s *shifting) index(at int) {
	for _, n := range s.segments[at].place.all() {
		s.on[n] = append(s.on[n], at)
	}
}

// fits reports whether a set may gain a member.
func (c *class) fits(s *set, n int) bool {
	return !s.has(uint16(n)) && c.inZone(s, c.zones[n]) < c.zoneLimit
}

// mend takes the members that are not allowed from a segment, and gives it the emptiest ones that are.
func (s *shifting) mend(at int) {
	place := s.segments[at].place
	if s.allows(&place) {
		return
	}
	members := slices.Clone(place.all())
	slices.SortStableFunc(members, func(a, b uint16) int { return s.bySurplus(int(a), int(b)) })
	var kept set
	if s.domain.hasLeaders {
		kept = kept.with(s.leaderFor(&place))
	}
	for _, n := range members {
		if s.isTaker[n] && s.fits(&kept, int(n)) && int(kept.size) < s.layout.voters {
			kept = kept.with(n)
		}
	}
	for s.relocate(at, kept); int(kept.size) < s.layout.voters; s.relocate(at, kept) {
		to := slices.MinFunc(slices.DeleteFunc(slices.Clone(s.takers), func(n int) bool { return !s.fits(&kept, n) }), s.bySurplus)
		if lack := s.margin(to)/2 - s.surplus(to); s.canCut(at, lack) {
			s.cut(at, lack)
		}
		kept = kept.with(uint16(to))
	}
	s.known[kept] = true
}

// leaderFor returns a taker that should lead: one of a set, or else the emptiest.
func (s *shifting) leaderFor(place *set) uint16 {
	preferred := slices.DeleteFunc(slices.Clone(s.takers), func(n int) bool { return !s.layout.prefers(&s.layout.members[n]) })
	return uint16(slices.MinFunc(preferred, func(a, b int) int {
		return cmp.Or(count(place.has(uint16(b)))-count(place.has(uint16(a))), s.bySurplus(a, b))
	}))
}

// relieve makes the best move from a member to the emptiest one that has any, and reports whether there was one.
// One of the two must be more than half of its margin from its quota.
func (s *shifting) relieve(from int) bool {
	for _, to := range slices.SortedStableFunc(slices.Values(s.takers), s.bySurplus) {
		surplus, lack := s.surplus(from), -s.surplus(to)
		if surplus <= 0 || lack <= 0 || surplus <= s.margin(from)/2 && lack <= s.margin(to)/2 {
			return false
		}
		// The giver may fall a little below its quota, so that a new member needs few pieces.
		amount := min(surplus+s.margin(from)/2, lack)
		at := s.choose(from, to, amount)
		if at < 0 {
			continue
		}
		if s.canCut(at, amount) {
			at = s.cut(at, s.segments[at].amount-amount)
			s.index(at)
		}
		place := s.segments[at].place.without(uint16(from)).with(uint16(to))
		s.relocate(at, place)
		s.on[to], s.known[place] = append(s.on[to], at), true
		return true
	}
	return false
}

// choose returns the segment that is best to move between two members, or -1. It should come near to an amount without a cut,
// have few bytes for that, and end on a set that exists. A move that would only swap the members' places is none.
func (s *shifting) choose(from, to int, amount float64) int {
	const cutDiscount, newSetDiscount, hysteresis = 0.3, 0.7, 1.5
	best, bestScore := -1, 0.0
	for _, at := range s.on[from] {
		seg := &s.segments[at]
		rest := seg.place.without(uint16(from))
		if rest == seg.place || !s.fits(&rest, to) || !s.canLead(new(rest.with(uint16(to)))) {
			continue
		}
		score := min(seg.amount, amount) * min(1, amount/seg.amount)
		switch {
		case s.canCut(at, amount):
			score = cutDiscount * amount
		case hysteresis*seg.amount > s.surplus(from)-s.surplus(to):
			continue
		}
		score *= math.Sqrt(s.density(seg.index))
		if !s.known[rest.with(uint16(to))] {
			score *= newSetDiscount
		}
		if score > bestScore {
			best, bestScore = at, score
		}
	}
	return best
}
