package planner

import (
	"cmp"
	"slices"

	"github.com/hawser-kv/hawser/proto/placementpb"
)

const (
	// A range is dense if its share of its rule's load is denseFactor times its share of the bytes. The bytes are counted
	// with sparseFloors times the least gap more, so that the written ranges of a small store are all dense.
	denseFactor, sparseFloors = 1.5, 4
	// A dense range has at least one part in minDenseShare of a member's load, or else minHotLoad.
	minDenseShare = 16
	// While no member is busy, less than minLoad in a rule is not worth a move.
	minLoad = 200
)

// domain is the ranges of one rule, with the members that can take them now.
type domain struct {
	layout Layout
	// ranges are indexes into Cluster.Ranges, in key order. They lie wholly under the rule.
	ranges      []int
	bytes, load float64
	// takers are indexes into the layout's members. silent are the members that would be takers if they were heard and
	// had reported, which may be so in a moment.
	takers, silent []int
	// zones numbers the zone of each member. A member without a zone has a number of its own.
	zones []int
	// zoneLimit is the fewest replicas of a range that the takers' fullest zone must have.
	zoneLimit int
	// hasLeaders is set if the rule has labels for its leaders, and some taker has them.
	hasLeaders bool
	// lopsided is set while one taker has much more load than the mean.
	lopsided bool
}

// sortIntoDomains groups the ranges by rule. The rules with the fewest takers come first, so that the others can fill up around them.
func (s *step) sortIntoDomains() {
	byRule := map[*placementpb.Rule]*domain{}
	s.domainOf = make([]*domain, len(s.Ranges))
	for i := range s.Ranges {
		r := &s.Ranges[i]
		l := s.layout.For(r.Desc)
		if l.straddles {
			continue
		}
		d := byRule[l.rule]
		if d == nil {
			d = newDomain(l)
			byRule[l.rule], s.domains = d, append(s.domains, d)
		}
		d.ranges, s.domainOf[i] = append(d.ranges, i), d
		d.bytes += float64(r.weight())
		d.load += r.Load
	}
	slices.SortStableFunc(s.domains, func(a, b *domain) int { return cmp.Compare(len(a.takers), len(b.takers)) })
}

// newDomain finds the takers of a layout. A member without a zone is none if the others let a range survive a zone.
func newDomain(l Layout) *domain {
	d := &domain{layout: l, zones: make([]int, len(l.members))}
	numbers := map[string]int{}
	for i := range l.members {
		m := &l.members[i]
		if _, known := numbers[m.Zone]; !known || m.Zone == "" {
			numbers[m.Zone] = i
		}
		d.zones[i] = numbers[m.Zone]
	}
	needsZone := l.Reachable().Zones > 0 && countMembers(l.members, func(m *Member) bool { return l.isCandidate(m) && m.Zone != "" }) >= l.voters
	var total, most float64
	for i := range l.members {
		switch m := &l.members[i]; {
		case !l.admits(m) || m.Zone == "" && needsZone:
		case m.isBrieflySilent(), m.ReportDue && m.accepts():
			d.silent = append(d.silent, i)
		case m.accepts() && !m.Unreported:
			d.takers = append(d.takers, i)
			d.hasLeaders = d.hasLeaders || l.leaders != nil && l.prefers(m)
			total, most = total+m.Load, max(most, m.Load)
		}
	}
	d.lopsided = d.hasChoice() && most > (1+loadTolerance)*total/float64(len(d.takers))
	for d.zoneLimit = 1; d.zoneLimit < l.voters && d.seats(d.zoneLimit) < l.voters; {
		d.zoneLimit++
	}
	return d
}

// seats returns how many replicas of a range the takers can hold, with at most limit in each zone.
func (d *domain) seats(limit int) (n int) {
	taken := make([]int, len(d.zones))
	for _, i := range d.takers {
		taken[d.zones[i]]++
		n += count(taken[d.zones[i]] <= limit)
	}
	return n
}

// hasChoice reports whether there are more takers than a range needs.
func (d *domain) hasChoice() bool { return len(d.takers) > d.layout.voters }

// measureOf returns by what a range is balanced. A range that is dense and cheap to copy is balanced by its load,
// and so is a larger one while all its keys keep a member saturated. Every other is balanced by its size.
func (s *step) measureOf(i int) measure {
	r, d := &s.Ranges[i], s.domainOf[i]
	if d == nil || d.load < minHotLoad || d.load < minLoad && !s.heat.busy || s.isOnFullMember(r) {
		return byBytes
	}
	least := min(d.load/float64(minDenseShare*max(len(d.takers), 1)), minHotLoad)
	bytesShare := float64(r.weight()) / (d.bytes + sparseFloors*s.leastBytesGap())
	dense := r.Load >= least && r.Load/d.load >= denseFactor*bytesShare
	cheap := r.Bytes <= max(int64(s.scale*smallBytes), 2*r.BytesAtSpread)
	if dense && (cheap || r.EvenlyLoaded && s.heat.isHot(r)) {
		return byLoad
	}
	return byBytes
}

// needsTrim reports whether the hot keys of a large range should be cut out, so that they can move without the cold ones.
func (s *step) needsTrim(i int) bool {
	r, d := &s.Ranges[i], s.domainOf[i]
	return d != nil && d.lopsided && s.heat.isHot(r) && r.Bytes > max(trimmedBytes, 2*r.BytesAtSpread) && !r.EvenlyLoaded && !r.Indivisible
}

// isOnFullMember reports whether a range has a replica on a member that should be giving some away.
func (s *step) isOnFullMember(r *Range) bool {
	for _, replica := range r.Desc.Replicas {
		if s.full(replica.NodeId) {
			return true
		}
	}
	return false
}
