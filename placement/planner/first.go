package planner

import (
	"bytes"
	"cmp"
	"slices"

	"github.com/hawser-kv/hawser/proto/placementpb"
)

// This file places the data of a cluster that begins with some. Every founder computes that for itself, so it
// uses only integers: floating-point results may differ between architectures.

const (
	// unitsPerTaker bounds the units of a rule's data. One is then a small part of a member's margin.
	unitsPerTaker = 32
	// Rules that share members are levelled in turn, for levellingRounds.
	levellingRounds = 8
	// Sizes may be off by one part in sizeErrorShare.
	sizeErrorShare = 64
	// The smallest disk has leastWeight, and none has more than mostWeight.
	leastWeight, mostWeight = 100, 100_000
)

// KeyBytes is the size of the data from a key up to the next one of its list.
type KeyBytes struct {
	Key   []byte
	Bytes int64
}

// Founder is a member of a new cluster.
type Founder struct {
	// Node has its id and its labels.
	Node *placementpb.Node
	// Capacity is as in Usage.
	Capacity int64
}

// FirstCluster is everything that the first placement depends on.
type FirstCluster struct {
	// Founders ascend by id.
	Founders []Founder
	// Replicas, Rules and MaxBytes are as in Cluster.
	Replicas int
	Rules    *placementpb.Rules
	MaxBytes int64
	// Boundaries are those that operators have made.
	Boundaries [][]byte
	Data       []KeyBytes
}

// Share is the keys from Start up to the next share, and the ids of the members that hold them, ascending.
type Share struct {
	Start []byte
	Nodes []uint64
}

// First returns shares that cover the keyspace in order, and that Plan leaves where they are. The data of each rule is cut into
// equal units. The members get seats for these as they get quotas, and the seats are then joined to few sets.
func First(c *FirstCluster) (shares []Share) {
	members := make([]Member, len(c.Founders))
	for n, f := range c.Founders {
		members[n] = Member{NodeID: f.Node.NodeId, Zone: f.Node.Zone, Node: f.Node, Heard: true}
	}
	layout := RangeLayout(members, c.Replicas).WithRules(c.Rules)
	var seatings []*seating
	fixed := slices.Concat([][]byte{nil}, c.Boundaries, c.Rules.Boundaries())
	slices.SortFunc(fixed, bytes.Compare)
	data, byRule := withStarts(c.Data, fixed), map[*placementpb.Rule]*seating{}
	seatingOf := make([]*seating, len(data))
	for i, d := range data {
		rule := layout.RuleFor(d.Key)
		if byRule[rule] == nil {
			byRule[rule] = newSeating(layout, rule)
			seatings = append(seatings, byRule[rule])
		}
		seatingOf[i] = byRule[rule]
		seatingOf[i].bytes += d.Bytes
	}
	c.level(seatings)
	var pieces []firstPiece
	for i, d := range data {
		members := seatingOf[i].next(d.Bytes)
		_, isFixed := slices.BinarySearchFunc(fixed, d.Key, bytes.Compare)
		if isFixed || members != pieces[len(pieces)-1].members {
			pieces = append(pieces, firstPiece{start: d.Key, isFixed: isFixed, members: members})
		}
		pieces[len(pieces)-1].bytes += d.Bytes
	}
	var last set
	for _, p := range joinSmall(pieces, c.leastPairBytes()) {
		if p.members != last {
			shares = append(shares, Share{p.start, c.nodesOf(&p.members)})
		}
		last = p.members
	}
	return shares
}

func (c *FirstCluster) nodesOf(members *set) (nodes []uint64) {
	for _, n := range members.all() {
		nodes = append(nodes, c.Founders[n].Node.NodeId)
	}
	return nodes
}

// leastPairBytes returns the size below which Plan may bring two neighbours together. It allows for the error of their sizes.
func (c *FirstCluster) leastPairBytes() int64 {
	gap := int64(leastGapBytes)
	if c.MaxBytes > 0 {
		gap = min(c.MaxBytes/gapDivisor, gap)
	}
	return gap + gap/sizeErrorShare
}

// withStarts returns the data by ascending keys, each once, with the weight of a range at each of some starts.
func withStarts(data []KeyBytes, starts [][]byte) (sums []KeyBytes) {
	data = slices.Clone(data)
	for _, key := range starts {
		data = append(data, KeyBytes{key, replicaOverhead})
	}
	slices.SortFunc(data, func(a, b KeyBytes) int { return bytes.Compare(a.Key, b.Key) })
	for _, d := range data {
		if n := len(sums); n > 0 && bytes.Equal(sums[n-1].Key, d.Key) {
			sums[n-1].Bytes += d.Bytes
		} else {
			sums = append(sums, d)
		}
	}
	return sums
}

// firstPiece is what becomes one range once its parts have merged.
type firstPiece struct {
	start []byte
	// isFixed is set if it cannot merge with the piece before it.
	isFixed bool
	members set
	bytes   int64
}

// joinSmall brings neighbours together that have less than some bytes, as Plan would. The smaller one moves.
func joinSmall(pieces []firstPiece, leastBytes int64) (joined []firstPiece) {
	for _, p := range pieces {
		if p.isFixed || joined[len(joined)-1].bytes+p.bytes >= leastBytes {
			joined = append(joined, p)
			continue
		}
		left := &joined[len(joined)-1]
		if p.bytes > left.bytes {
			left.members = p.members
		}
		left.bytes += p.bytes
	}
	return joined
}

// level gives the units of all rules their sets. The rules with the least choice come first, so that the others fill up around them.
func (c *FirstCluster) level(seatings []*seating) {
	for _, s := range seatings {
		s.cutIntoUnits(c.leastPairBytes()/2 + 1)
	}
	slices.SortStableFunc(seatings, func(a, b *seating) int {
		return cmp.Or(count(a.units > 1)-count(b.units > 1), len(a.takers)-len(b.takers))
	})
	held, weights := make([]int64, len(c.Founders)), c.weights()
	for range levellingRounds {
		for _, s := range seatings {
			s.seat(held, weights)
		}
	}
	for _, s := range seatings {
		s.formSets()
	}
}

// weights returns the proportions in which the founders fill up.
func (c *FirstCluster) weights() []int64 {
	byCapacity := func(a, b Founder) int { return cmp.Compare(a.Capacity, b.Capacity) }
	percent := slices.MinFunc(c.Founders, byCapacity).Capacity / leastWeight
	weights := slices.Repeat([]int64{leastWeight}, len(c.Founders))
	if percent > 0 && slices.MaxFunc(c.Founders, byCapacity).Capacity/percent >= sameCapacity*leastWeight {
		for n, f := range c.Founders {
			weights[n] = min(f.Capacity/percent, mostWeight)
		}
	}
	return weights
}

// seating is the first placement of one rule's data.
type seating struct {
	*domain
	// rule is the one in force. If too few members meet it, the domain's has no labels.
	rule             *placementpb.Rule
	bytes, unitBytes int64
	units            int
	// seats counts the units of each member, and sets has the members of each unit.
	seats []int
	sets  []set
	// passed is the bytes that next has placed.
	passed int64
}

func newSeating(l Layout, rule *placementpb.Rule) *seating {
	d := newDomain(l.Under(rule))
	if len(d.takers) < d.layout.voters {
		d = newDomain(l.Under(&placementpb.Rule{Replicas: rule.Replicas}))
	}
	return &seating{domain: d, rule: rule, seats: make([]int, len(l.members))}
}

// cutIntoUnits chooses the number of units. If possible, equal members can divide it evenly.
func (s *seating) cutIntoUnits(leastBytes int64) {
	period := 1
	for period*s.layout.voters%len(s.takers) != 0 {
		period++
	}
	s.units = int(min(max(s.bytes/leastBytes, 1), int64(unitsPerTaker*len(s.takers))))
	if s.units > period {
		s.units -= s.units % period
	}
	s.unitBytes = s.bytes/int64(s.units) + 1
}

// leads reports whether a member is one of which each set needs one.
func (s *seating) leads(n int) bool { return s.hasLeaders && s.layout.prefers(&s.layout.members[n]) }

// seat gives out all seats again, each to the emptiest member that may have it. held is what the members hold of all rules.
func (s *seating) seat(held, weights []int64) {
	admitted, leads := make([]int, len(held)), make([]bool, len(held))
	for _, n := range s.takers {
		held[n] -= int64(s.seats[n]) * s.unitBytes
		admitted[n], leads[n] = count(s.rule.Admits(s.layout.members[n].Node)), s.leads(n)
	}
	clear(s.seats)
	fill := func(n int) int64 { return (held[n] + s.unitBytes/2) * leastWeight / weights[n] }
	inZone := make([]int, len(held))
	for seat := range s.units * s.layout.voters {
		best, needsLeader := -1, s.hasLeaders && seat < s.units
		for _, n := range s.takers {
			if s.seats[n] == s.units || inZone[s.zones[n]] == s.zoneLimit*s.units || needsLeader && !leads[n] {
				continue
			}
			if best < 0 || cmp.Or(admitted[best]-admitted[n], cmp.Compare(fill(n), fill(best))) < 0 {
				best = n
			}
		}
		s.seats[best]++
		inZone[s.zones[best]]++
		held[best] += s.unitBytes
	}
}

// formSets lines the seats up, zone by zone, and wraps the line into one row for each replica. A column is then the set of a unit:
// no member has seats enough to occur in it twice, and no zone to exceed its limit. Sets change only where a member's seats end.
func (s *seating) formSets() {
	leadersIn := make([]int, len(s.zones))
	for _, n := range s.takers {
		leadersIn[s.zones[n]] += count(s.leads(n))
	}
	line := slices.SortedStableFunc(slices.Values(s.takers), func(a, b int) int {
		return cmp.Or(leadersIn[s.zones[b]]-leadersIn[s.zones[a]], s.zones[a]-s.zones[b], count(s.leads(b))-count(s.leads(a)))
	})
	s.sets = make([]set, s.units)
	unit := 0
	for _, n := range line {
		for range s.seats[n] {
			s.sets[unit] = s.sets[unit].with(uint16(n))
			unit = (unit + 1) % s.units
		}
	}
	if s.hasLeaders {
		s.shareLeaders()
	}
}

// shareLeaders gives each set without a leader one from a set that has several, and then puts equal sets side by side.
func (s *seating) shareLeaders() {
	leadersOf := func(members set) []uint16 {
		return slices.DeleteFunc(members.all(), func(n uint16) bool { return !s.leads(int(n)) })
	}
	for i := range s.sets {
		if len(leadersOf(s.sets[i])) == 0 {
			rich := &s.sets[slices.IndexFunc(s.sets, func(other set) bool { return len(leadersOf(other)) > 1 })]
			s.exchange(rich, &s.sets[i], leadersOf(*rich)[0])
		}
	}
	before := slices.Clone(s.sets)
	slices.SortStableFunc(s.sets, func(a, b set) int { return slices.Index(before, a) - slices.Index(before, b) })
}

// exchange moves a member from one set to another that lacks it, in return for one with which both keep the limit of their zones.
// There always is one, because such sets are the bases of a matroid.
func (s *seating) exchange(from, to *set, member uint16) {
	for _, other := range to.all() {
		if from.has(other) {
			continue
		}
		giver, taker := from.without(member).with(other), to.without(other).with(member)
		if s.keepsZones(giver) && s.keepsZones(taker) {
			*from, *to = giver, taker
			return
		}
	}
}

func (s *seating) keepsZones(members set) bool {
	inZone := map[int]int{}
	return !slices.ContainsFunc(members.all(), func(n uint16) bool {
		inZone[s.zones[n]]++
		return inZone[s.zones[n]] > s.zoneLimit
	})
}

// next returns the set for the rule's next bytes in key order.
func (s *seating) next(size int64) set {
	middle := s.passed + size/2
	s.passed += size
	return s.sets[middle/s.unitBytes]
}
