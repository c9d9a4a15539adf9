package planner

import (
	"math"
	"slices"

	"github.com/hawser-kv/hawser/internal/capacity/load"
)

const (
	// Unless CPU is the limit, a hot range has more than a member's share of the load, divided by rangesPerMember. Smaller
	// ranges can be spread to within about a tenth.
	rangesPerMember = 3
	// A range above coarseFactor times that is split before anything is balanced.
	coarseFactor = 2
	// No range below minHotLoad is hot, so a node that is saturated by something else splits nothing.
	minHotLoad = 8
	// A bulky range has bulkFactor times the mean size, and that much less load for each byte.
	bulkFactor = 4
)

// heat is what the members' measures say about the cluster.
type heat struct {
	// busy is set if some member is. Load is then worth moves, however little there is.
	busy bool
	// linkFull is set if some member has saturated its link.
	linkFull bool
	// strained are the saturated members that smaller ranges would relieve.
	strained []uint64
	// cpuBound is set if most of them lack CPU, and no link is full. part is then the load that a range should have (cpu.go).
	cpuBound bool
	part     float64
	// limit is the load above which a range on one of them is hot. Above coarse, it is split before it is
	// moved, and above excessive, it is too much for any member. total is the load of all ranges.
	limit, coarse, excessive, total float64
	// anchor is the hottest range that is too coarse and cannot be divided, while a link is full. It may be nil.
	// Its leader could neither send its history nor hand it over meanwhile, so the other ranges move away instead.
	anchor *Range
	// meanLoad and meanWeight are those of a range.
	meanLoad, meanWeight float64
}

// measureHeat looks at the members that are heard. While each has every range, only leaders can move,
// which does nothing for a disk. Whether another worker is free, a range's leader knows best (Range.Overloaded).
func (s *step) measureHeat() (h heat) {
	members, lackCPU := countMembers(s.layout.members, (*Member).accepts), 0
	for i := range s.layout.members {
		m := &s.layout.members[i]
		if !m.Heard {
			continue
		}
		h.busy = h.busy || m.Peak >= load.Busy || m.Saturated != ""
		h.linkFull = h.linkFull || m.Saturated == load.Link
		relievable := m.Saturated == load.CPU || m.Saturated == load.Link || m.Saturated != "" && members > s.layout.voters
		if relievable && members > 1 {
			lackCPU += count(isCPU(m.Saturated))
			h.strained = append(h.strained, m.NodeID)
		}
	}
	h.cpuBound = 2*lackCPU > len(h.strained) && !h.linkFull
	for i := range s.Ranges {
		h.total += s.Ranges[i].Load
		h.meanWeight += float64(s.Ranges[i].weight()) / float64(len(s.Ranges))
	}
	h.meanLoad = h.total / float64(max(len(s.Ranges), 1))
	h.limit = max(h.total/float64(rangesPerMember*max(members, 1)), minHotLoad)
	h.coarse, h.excessive = coarseFactor*h.limit, rangesPerMember*h.limit
	for i := 0; h.linkFull && i < len(s.Ranges); i++ {
		if r := &s.Ranges[i]; r.Indivisible && r.Load > h.coarse && (h.anchor == nil || r.Load > h.anchor.Load) {
			h.anchor = r
		}
	}
	if h.cpuBound {
		var pays bool
		h.part, pays = s.division(h.total)
		if h.limit = math.Inf(1); pays {
			h.limit = partSlack * h.part
		}
		h.coarse, h.excessive = h.limit, h.limit
	}
	return h
}

func (s *step) hot(r *Range) bool {
	return r.Load > s.heat.limit && slices.ContainsFunc(s.heat.strained, func(node uint64) bool { return r.Desc.ReplicaOn(node) != nil })
}

// exceedsMember reports whether a hot range has more load than a whole member should have.
func (s *step) exceedsMember(r *Range) bool { return s.hot(r) && r.Load > s.heat.excessive }

// mustSplit reports whether a range's load has doubled during its move, to more than a member's.
// It cannot split until the move ends. If no split helps, its next move is left alone.
func (s *step) mustSplit(r *Range) bool {
	return !s.Paused && s.exceedsMember(r) && r.Load > 2*r.LoadAtMove
}

// tolerance scales the margins of load. A saturated member limits the whole cluster, so they are halved,
// except for a link, which leaders can even out without any copy.
func (h *heat) tolerance() float64 {
	if len(h.strained) > 0 && !h.linkFull {
		return 0.5
	}
	return 1
}

// worth ranks a move of a range by its gain. Copies compete with the load of a saturated member, so
// the range that relieves it most for each byte then goes first.
func (h *heat) worth(r *Range, bytesGain, loadGain float64) float64 {
	if len(h.strained) == 0 || loadGain <= 0 || bytesGain+loadGain <= 0 {
		return bytesGain + loadGain
	}
	return loadGain * h.meanWeight / float64(r.weight())
}

// bulky reports whether a range is so much larger than its load that it would only hold up the relief.
func (h *heat) bulky(r *Range) bool {
	size := float64(r.weight()) / h.meanWeight
	return len(h.strained) > 0 && size > bulkFactor && size*h.meanLoad > bulkFactor*r.Load
}

// awaitsSplits reports whether much of the load is about to be divided. Moves that were planned
// without it would have to be corrected by further copies.
func (s *step) awaitsSplits() bool { return s.dividing > s.heat.total/4 }

// loadHasShifted reports whether one range alone has that much. No search begins in that state, so all
// goals are from before.
func (s *step) loadHasShifted() bool { return s.coarsest > s.heat.total/4 }

// overloads reports whether load would go to a saturated member from one that is not even busy, as
// with a smaller machine.
func overloads(fromPercent, toPercent int) bool {
	return toPercent >= load.Saturated && fromPercent < load.Busy
}
