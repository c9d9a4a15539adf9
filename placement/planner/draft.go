package planner

import "slices"

// nodes is the members of a copyset, as ascending indexes into the layout's members.
type nodes struct {
	at   [maxCopysetSize]uint16
	size uint16
}

func (s *nodes) all() []uint16     { return s.at[:s.size] }
func (s *nodes) has(n uint16) bool { return slices.Contains(s.all(), n) }

// replaced returns the set with one member exchanged for another.
func (s nodes) replaced(old, n uint16) nodes {
	s.at[slices.Index(s.all(), old)] = n
	slices.Sort(s.all())
	return s
}

// distance returns how many moves take a range from one set to another.
func (s *nodes) distance(to *nodes) (moves int) {
	for _, n := range to.all() {
		moves += count(!s.has(n))
	}
	return moves
}

// copyset is the ranges that have the same members.
type copyset struct {
	nodes
	// ranges are those that may move, as indexes into Cluster.Ranges. fixed: it has others too.
	ranges []int32
	fixed  bool
	// bytes is the weight of ranges.
	bytes int64
	// crowding is the number of pairs of its members that share a zone.
	crowding int
	// linked: its members are counted as partners.
	linked bool
}

// draft is a placement of the ranges on paper.
type draft struct {
	ranges []Range
	// members is a copy, whose usage follows the draft.
	members []Member
	// zones has a number for each member's zone, or 0.
	zones []int
	limit partnerLimit

	byNodes map[nodes]*copyset
	// sets are the linked copysets.
	sets []*copyset
	// origin and place are where each range is in the cluster and in the draft, or nil if the
	// draft cannot move it.
	origin, place []*copyset
	// copied is the weight of the replicas that the draft would create.
	copied int64

	// shared counts the linked copysets of each pair of members, row by row.
	shared   []int32
	partners []int
	pairs    int
}

// newDraft copies the placement of a step, as it will be when some goals are reached. It ignores the
// partners of other ranges that are changing, or that an operator has placed.
func newDraft(s *step, goals []Action) *draft {
	n := len(s.layout.members)
	d := &draft{
		ranges: s.Ranges, members: slices.Clone(s.layout.members), zones: make([]int, n), byNodes: map[nodes]*copyset{},
		origin: make([]*copyset, len(s.Ranges)), place: make([]*copyset, len(s.Ranges)), shared: make([]int32, n*n), partners: make([]int, n),
	}
	for i, m := range d.members {
		if m.Zone != "" {
			d.zones[i] = 1 + slices.IndexFunc(d.members, func(other Member) bool { return other.Zone == m.Zone })
		}
	}
	holders := countMembers(d.members, func(m *Member) bool { return m.votes() && !m.Lost && !m.Draining })
	d.limit = newPartnerLimit(holders, s.layout.voters)
	pursued := make([]bool, len(s.Ranges))
	for _, a := range goals {
		pursued[a.Range] = true
		d.fixAtGoal(s.layout, &s.Ranges[a.Range], a.Goal)
	}
	for i := range s.Ranges {
		r := &s.Ranges[i]
		if pursued[i] || !s.movable(i) && (!s.layout.Steady(&r.Group) || s.layout.AllHeard(r.Desc) && !s.staysPut(r)) {
			continue
		}
		set := nodes{size: uint16(len(r.Desc.Replicas))}
		for at, replica := range r.Desc.Replicas {
			set.at[at] = uint16(s.layout.index[replica.NodeId])
		}
		slices.Sort(set.all())
		c := d.copyset(set)
		if d.link(c); s.movable(i) {
			c.ranges, c.bytes, d.origin[i], d.place[i] = append(c.ranges, int32(i)), c.bytes+r.weight(), c, c
		} else {
			c.fixed = true
		}
	}
	return d
}

// fixAtGoal counts a range at its goal, from where the draft cannot move it. The layout has counted
// its current move as finished.
func (d *draft) fixAtGoal(l Layout, r *Range, goal *Goal) {
	from, to := r.PendingMove()
	for _, replica := range r.Desc.Replicas {
		if node := replica.NodeId; node != from && !slices.Contains(goal.nodes, node) {
			d.members[l.index[node]].add(&r.Group, r.Load, -1)
		}
	}
	set := nodes{size: uint16(len(goal.nodes))}
	for at, node := range goal.nodes {
		set.at[at] = uint16(l.index[node])
		if m := &d.members[set.at[at]]; node == from || node != to && r.Desc.ReplicaOn(node) == nil {
			m.add(&r.Group, r.Load, 1)
			m.Room -= r.Bytes
		}
	}
	slices.Sort(set.all())
	c := d.copyset(set)
	c.fixed = true
	d.link(c)
}

// copyset returns the copyset of some members, which may be empty.
func (d *draft) copyset(set nodes) *copyset {
	c := d.byNodes[set]
	if c == nil {
		c = &copyset{nodes: set, crowding: d.crowding(&set)}
		d.byNodes[set] = c
	}
	return c
}

func (d *draft) crowding(set *nodes) (pairs int) {
	for i, x := range set.all() {
		for _, y := range set.at[:i] {
			pairs += count(d.zones[x] != 0 && d.zones[x] == d.zones[y])
		}
	}
	return pairs
}

func (d *draft) arePartners(x, y uint16) bool { return d.shared[int(x)*len(d.members)+int(y)] > 0 }

func (d *draft) link(c *copyset) {
	if !c.linked {
		c.linked, d.sets = true, append(d.sets, c)
		d.countPairs(c, 1)
	}
}

func (d *draft) unlink(c *copyset) {
	c.linked, d.sets = false, slices.DeleteFunc(d.sets, func(other *copyset) bool { return other == c })
	d.countPairs(c, -1)
}

// unlinkAll returns the copysets that were linked.
func (d *draft) unlinkAll() (sets []*copyset) {
	sets, d.sets = d.sets, nil
	for _, c := range sets {
		c.linked = false
		d.countPairs(c, -1)
	}
	return sets
}

func (d *draft) countPairs(c *copyset, by int32) {
	for _, x := range c.all() {
		for _, y := range c.all() {
			if x == y {
				continue
			}
			shared := &d.shared[int(x)*len(d.members)+int(y)]
			change := count(*shared+by > 0) - count(*shared > 0)
			*shared += by
			d.partners[x] += change
			d.pairs += change * count(x < y)
		}
	}
}

// fits reports whether linking a copyset adds no partner beyond a limit.
func (d *draft) fits(c *copyset, limit partnerLimit) bool {
	ends := 0
	for _, x := range c.all() {
		gained := 0
		for _, y := range c.all() {
			gained += count(x != y && !d.arePartners(x, y))
		}
		if ends += gained; gained > 0 && d.partners[x]+gained > limit.each {
			return false
		}
	}
	return ends == 0 || d.pairs+ends/2 <= limit.pairs
}

// excess returns by how many partners the draft exceeds its limit.
func (d *draft) excess() int {
	excess := max(0, d.pairs-d.limit.pairs)
	for _, partners := range d.partners {
		excess += max(0, partners-d.limit.each)
	}
	return excess
}

// hasRoom reports whether the members of a set can take a range that they lack.
func (d *draft) hasRoom(i int32, set *nodes) bool {
	for _, n := range set.all() {
		m := &d.members[n]
		if !d.place[i].has(n) && !d.origin[i].has(n) && (!m.accepts() || m.Unreported || m.Room < d.ranges[i].Bytes) {
			return false
		}
	}
	return true
}

// relocate gives a range to another copyset. Space that a replica of the cluster would free is not
// counted on, because the moves happen in another order.
func (d *draft) relocate(i int32, to *copyset) {
	r, from, origin := &d.ranges[i], d.place[i], d.origin[i]
	account := func(c *copyset, copies int) {
		c.bytes += int64(copies) * r.weight()
		for _, n := range c.all() {
			if d.members[n].add(&r.Group, r.Load, copies); !origin.has(n) {
				d.members[n].Room -= int64(copies) * r.Bytes
				d.copied += int64(copies) * r.weight()
			}
		}
	}
	account(from, -1)
	account(to, 1)
	at := slices.Index(from.ranges, i)
	from.ranges, to.ranges, d.place[i] = slices.Delete(from.ranges, at, at+1), append(to.ranges, i), to
	if d.link(to); from.linked && len(from.ranges) == 0 && !from.fixed {
		d.unlink(from)
	}
}
