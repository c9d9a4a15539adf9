package planner

import (
	"slices"

	"github.com/hawser-kv/hawser/internal/capacity/load"
)

const (
	// A hot range has more than a member's share of the load, divided by rangesPerMember. Smaller
	// ranges can be spread to within about a tenth.
	rangesPerMember = 3
	// A range above coarseFactor times that is split before anything is balanced.
	coarseFactor = 2
	// No range below minHotLoad is hot, so a node that is saturated by something else splits nothing.
	minHotLoad = 8
)

// heat is what the members' measures say about the cluster.
type heat struct {
	// busy is set if some member is. Load is then worth moves, however little there is.
	busy bool
	// linkFull is set if some member has saturated its link.
	linkFull bool
	// strained are the saturated members that smaller ranges would relieve.
	strained []uint64
	// limit is the load above which a range on one of them is hot. total is that of all ranges.
	limit, total float64
}

// measureHeat looks at the members that are heard. While each has every range, only leaders can move,
// which does nothing for a disk. Whether another worker is free, a range's leader knows best (Range.Overloaded).
func (s *step) measureHeat() (h heat) {
	members := 0
	for i := range s.layout.members {
		members += count(s.layout.members[i].accepts())
	}
	for i := range s.layout.members {
		m := &s.layout.members[i]
		if !m.Heard {
			continue
		}
		h.busy = h.busy || m.Peak >= load.Busy || m.Saturated != ""
		h.linkFull = h.linkFull || m.Saturated == load.Link
		relievable := m.Saturated == load.CPU || m.Saturated == load.Link || m.Saturated != "" && members > s.layout.voters
		if relievable && members > 1 {
			h.strained = append(h.strained, m.NodeID)
		}
	}
	for i := range s.Ranges {
		h.total += s.Ranges[i].Load
	}
	h.limit = max(h.total/float64(rangesPerMember*max(members, 1)), minHotLoad)
	return h
}

func (s *step) hot(r *Range) bool {
	return r.Load > s.heat.limit && slices.ContainsFunc(s.heat.strained, func(node uint64) bool { return r.Desc.ReplicaOn(node) != nil })
}

// awaitsSplits reports whether much of the load is about to be divided. Moves that were planned
// without it would have to be corrected by further copies.
func (s *step) awaitsSplits() bool { return s.dividing > s.heat.total/4 }

// overloads reports whether load would go to a saturated member from one that is not even busy, as
// with a smaller machine.
func overloads(fromPercent, toPercent int) bool {
	return toPercent >= load.Saturated && fromPercent < load.Busy
}
