package planner

import (
	"cmp"
	"math"
	"slices"

	"github.com/hawser-kv/hawser/internal/capacity/load"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// Every further busy range makes the batches between members smaller, and so each request dearer. When
// CPU is the limit, the load is therefore divided into only as many parts as can have members of their own.
const (
	// A range is hot from partSlack times a part, and large from largeShare of one.
	partSlack  = 1.25
	largeShare = 0.5
	// A split needs members with CPU to spare. The mean utilization of those that would get a part must be
	// at most spareShare of the highest. If the parts would share most of their members, that of all must
	// be at most sharedSpareShare.
	spareShare       = 0.37
	sharedSpareShare = 0.6
)

// isCPU reports whether a resource is one that smaller batches use more of.
func isCPU(r load.Resource) bool { return r == load.CPU || r == load.Worker }

// division returns the load that a range should have while CPU is the limit, and whether a split may pay.
// An open trial goes on to its end, since a part of the way may gain nothing.
func (s *step) division(total float64) (part float64, pays bool) {
	var percents []int
	for i := range s.layout.members {
		if m := &s.layout.members[i]; m.accepts() {
			percents = append(percents, m.Peak)
		}
	}
	if len(percents) == 0 {
		return total, false
	}
	slices.Sort(percents)
	parts := math.Round(float64(len(percents)) / float64(s.layout.voters))
	takers, spare := percents, sharedSpareShare
	if parts >= 2 {
		takers, spare = percents[:s.layout.voters], spareShare
	}
	sum, highest := 0, percents[len(percents)-1]
	for _, percent := range takers {
		sum += percent
	}
	hasSpare := highest >= load.Busy && float64(sum) <= spare*float64(highest*len(takers))
	return max(total/max(parts, 2), minHotLoad), !s.Trial.Failed() && (hasSpare || s.Trial.open)
}

// parts returns Action.Parts for a split of a range by load.
func (s *step) parts(r *Range) int {
	switch {
	case !s.hot(r):
		return 2 // it saturates its worker
	case s.heat.cpuBound:
		return max(int(math.Round(r.Load/s.heat.part)), 2)
	}
	return 0
}

// large reports whether a range has so much of a CPU-bound load that separate places it, and not balancing.
func (s *step) large(r *Range) bool { return s.heat.cpuBound && r.Load > largeShare*s.heat.part }

// separate moves large ranges away from the members that they share. Each move slows its members, so
// they take part in one at a time. Busy ranges on the same members cost the most, so none of them is split meanwhile.
func (s *step) separate() {
	var large []int
	for i := range s.Ranges {
		if r := &s.Ranges[i]; s.large(r) {
			large = append(large, i)
			if _, to := r.PendingMove(); to != 0 && s.layout.MayHaveQuorum(&r.Group) && !s.mustSplit(r) {
				s.occupy(r, to)
			}
		}
	}
	if s.repairing || s.Trial.Failed() {
		return
	}
	slices.SortStableFunc(large, func(i, j int) int { return cmp.Compare(s.Ranges[i].Load, s.Ranges[j].Load) })
	for _, i := range large {
		r := &s.Ranges[i]
		if !s.movable(i) || !r.Sized || s.nearMove(r) {
			continue
		}
		if from, to := s.separation(r); to != nil {
			s.move(i, from, to, rangepb.MoveReason_MOVE_REASON_LOAD)
			s.occupy(r, to.NodeID)
		}
	}
}

// occupy notes the members that the move of a large range involves.
func (s *step) occupy(r *Range, to uint64) {
	s.occupied = append(s.occupied, to)
	for _, replica := range r.Desc.Replicas {
		s.occupied = append(s.occupied, replica.NodeId)
	}
}

// nearMove reports whether a member of a range takes part in the move of a large one.
func (s *step) nearMove(r *Range) bool {
	return slices.ContainsFunc(s.occupied, func(node uint64) bool { return r.Desc.ReplicaOn(node) != nil })
}

// separation returns the move of a range that bridges the widest gap of load, or nil and nil if none is worth it.
// The leader's replica goes first, because a member with CPU to spare then leads and sends the other copies.
func (s *step) separation(r *Range) (from, to *Member) {
	best := 0.0
	for _, replica := range r.Desc.Replicas {
		source := s.layout.member(replica.NodeId)
		for i := range s.layout.members {
			m := &s.layout.members[i]
			gap := source.Load - m.Load
			if gap <= hysteresis*r.Load || !s.mayTake(r, source, m) {
				continue
			}
			if source.NodeID == r.Leader {
				gap += r.Load / 2
			}
			if gap > best {
				from, to, best = source, m, gap
			}
		}
	}
	return from, to
}

func (s *step) mayTake(r *Range, from, to *Member) bool {
	return to.accepts() && to.Room > r.Bytes && r.Desc.ReplicaOn(to.NodeID) == nil && !slices.Contains(s.occupied, to.NodeID) &&
		s.canReceive(to) && s.keepsZones(r.Desc, from, to) && !overloads(from.Peak, to.Peak)
}

// staysPut reports whether balancing must leave a range alone, because it is large or the anchor. It may still make room on a full member.
func (s *step) staysPut(r *Range) bool {
	return (s.large(r) || r == s.heat.anchor) && !s.Thorough && !slices.ContainsFunc(r.Desc.Replicas, func(replica *rangepb.Replica) bool {
		m := s.layout.member(replica.NodeId)
		return m != nil && m.Excess > 0
	})
}
