package planner

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/hawser-kv/hawser/internal/capacity/load"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// While a node is busy, leaders are spread by their write load. A step takes load from one node, and
// leaves all that it touches below where that node was. The sorted loads thus fall lexicographically,
// and steps cannot form a cycle. The margins, in parts of the mean, absorb noise.
const (
	// A node gives load away from spreadBand above the mean.
	spreadBand = 0.1
	// A receiver must stay spreadMargin below the giver, and twice that once no step was due for settleTime.
	spreadMargin = 0.08
	settleTime   = 30 * time.Second
	// sequencerShare of all load stands for the grants and cuts on the sequencer's node. They take few bytes,
	// but sequencerCPUShare of the CPU that leaders need. So from five members on, a busy sequencer leads no written range.
	sequencerShare    = 0.015
	sequencerCPUShare = 0.2
	// copyShare of the mean stands for each copy that a node sends while links are the limit.
	copyShare = 0.6
	// chainRanges is how many of a node's heaviest ranges are tried in steps of two moves.
	chainRanges = 16
)

// burden is a node and the written ranges that it leads, the heaviest first.
type burden struct {
	node   uint64
	peak   load.Peak
	sum    float64
	ranges []weighted
	// copies counts the ranges that it sends to new replicas.
	copies int
}

type weighted struct {
	id   uint64
	load float64
	// takers are the other nodes that may lead it.
	takers []*burden
}

// nextByLoad returns the next move that evens out the write load. If there is none, it returns the
// ranges without writes, which are spread by count.
func (l *Leaders) nextByLoad(now time.Time, led []share, loads map[uint64]*placementpb.NodeLoad, replicas func(uint64) []*rangepb.Replica) (m Move, idle []share, ok bool) {
	nodes, idle := l.burdens(led, loads, replicas)
	pending := l.followUp
	l.followUp = Move{}
	mean := 0.0
	for _, b := range nodes {
		mean += b.sum / float64(len(nodes))
		if b.node == pending.From && slices.ContainsFunc(b.ranges, func(r weighted) bool {
			return r.id == pending.RangeID && slices.ContainsFunc(r.takers, func(to *burden) bool { return to.node == pending.To })
		}) {
			return pending, nil, true
		}
	}
	slices.SortStableFunc(nodes, func(a, b *burden) int { return cmp.Compare(b.sum, a.sum) })
	margin := spreadMargin * mean
	if now.Sub(l.steppedAt) > settleTime {
		margin *= 2
	}
	for _, from := range nodes {
		if from.sum <= (1+spreadBand)*mean {
			break
		}
		if m, ok = from.bestMove(margin); !ok {
			m, l.followUp, ok = from.bestChain(margin)
		}
		if ok {
			l.steppedAt = now
			return m, nil, true
		}
	}
	return Move{}, idle, false
}

// burdens divides what each node leads into the ranges with writes and those without. A burden includes
// the sequencer and the copies, so that their nodes lead less.
func (l *Leaders) burdens(led []share, loads map[uint64]*placementpb.NodeLoad, replicas func(uint64) []*rangepb.Replica) (nodes []*burden, idle []share) {
	byNode, total := map[uint64]*burden{}, 0.0
	for _, s := range led {
		byNode[s.node] = &burden{node: s.node, peak: load.LeaderPeakOf(loads[s.node].Utilization)}
		nodes = append(nodes, byNode[s.node])
	}
	for i, s := range led {
		b, rest := nodes[i], share{node: s.node}
		for _, r := range loads[s.node].Leads {
			if _, leads := slices.BinarySearch(s.ranges, r.RangeId); !leads {
				continue
			}
			b.copies += count(l.copyInProgress(r.RangeId))
			if !(r.WriteLoad > 0) {
				rest.ranges = append(rest.ranges, r.RangeId)
				continue
			}
			w := weighted{id: r.RangeId, load: float64(r.WriteLoad)}
			kept := l.stays(w.id)
			for _, voter := range replicas(w.id) {
				if to := byNode[voter.GetNodeId()]; !kept && to != nil && to != b && !loads[to.node].Leaving && !overloads(b.peak.Percent, to.peak.Percent) {
					w.takers = append(w.takers, to)
				}
			}
			b.sum += w.load
			b.ranges = append(b.ranges, w)
		}
		slices.SortFunc(b.ranges, func(x, y weighted) int { return cmp.Or(cmp.Compare(y.load, x.load), cmp.Compare(x.id, y.id)) })
		slices.Sort(rest.ranges)
		idle = append(idle, rest)
		total += b.sum
	}
	if home := byNode[l.home]; home != nil {
		share := sequencerShare
		if busiest(loads).Resource == load.CPU && !fullyReplicated(loads, replicas) {
			share = sequencerCPUShare
		}
		home.sum += share * total
	}
	if slices.ContainsFunc(nodes, func(b *burden) bool { return b.peak.Resource == load.Link && b.peak.Percent >= load.Busy }) {
		for _, b := range nodes {
			b.sum += copyShare * float64(min(b.copies, maxOutgoing)) * total / float64(len(nodes))
		}
	}
	return nodes, idle
}

// bestMove returns the move that lowers the sum of the squared loads most.
func (b *burden) bestMove(margin float64) (m Move, ok bool) {
	best := 0.0
	for _, r := range b.ranges {
		for _, to := range r.takers {
			left := b.sum - to.sum - r.load
			if gain := r.load * left; left >= margin && gain > best {
				m, best = Move{RangeID: r.id, From: b.node, To: to.node}, gain
			}
		}
	}
	return m, best > 0
}

// bestChain returns two moves: to a node that has no room, and from there to a third node or back.
// It chooses those after which the busiest of the nodes has the least load.
func (b *burden) bestChain(margin float64) (first, second Move, ok bool) {
	best := b.sum - margin
	for _, r := range b.ranges[:min(len(b.ranges), chainRanges)] {
		for _, via := range r.takers {
			for _, passed := range via.ranges[:min(len(via.ranges), chainRanges)] {
				for _, to := range passed.takers {
					last := to.sum + passed.load
					if to == b {
						last -= r.load
					}
					if highest := max(b.sum-r.load, via.sum+r.load-passed.load, last); highest < best {
						first, second = Move{RangeID: r.id, From: b.node, To: via.node}, Move{RangeID: passed.id, From: via.node, To: to.node}
						best, ok = highest, true
					}
				}
			}
		}
	}
	return first, second, ok
}

// busiest returns the highest of the nodes' loads.
func busiest(loads map[uint64]*placementpb.NodeLoad) (peak load.Peak) {
	for _, id := range slices.Sorted(maps.Keys(loads)) {
		if p := load.LeaderPeakOf(loads[id].GetUtilization()); p.Percent > peak.Percent {
			peak = p
		}
	}
	return peak
}

// fullyReplicated reports whether every led range has a voter on each of the nodes.
func fullyReplicated(loads map[uint64]*placementpb.NodeLoad, replicas func(uint64) []*rangepb.Replica) bool {
	lacksOne := func(r *placementpb.LedRange) bool {
		present := 0
		for _, voter := range replicas(r.RangeId) {
			present += count(loads[voter.GetNodeId()] != nil)
		}
		return present < len(loads)
	}
	for _, n := range loads { // in any order
		if slices.ContainsFunc(n.GetLeads(), lacksOne) {
			return false
		}
	}
	return true
}

// spreadingPays reports whether leaders should leave a busy node. If every node has every range, the
// followers do most of a leader's work already, and spread leaders share no frames or syncs. For
// CPU it then pays only while the others have much to spare.
func spreadingPays(loads map[uint64]*placementpb.NodeLoad, replicas func(uint64) []*rangepb.Replica) bool {
	peak := busiest(loads)
	if peak.Resource != load.CPU || !fullyReplicated(loads, replicas) {
		return true
	}
	sum := 0
	for _, n := range loads { // in any order
		sum += int(n.GetUtilization().GetCpu())
	}
	return float64(sum) <= sharedSpareShare*float64(peak.Percent*len(loads))
}
