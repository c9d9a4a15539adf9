package planner

import (
	"slices"

	"github.com/hawser-kv/hawser/internal/capacity/load"
)

const (
	// A hot range has more than a member's share of the load, divided by rangesPerMember. Leaders of smaller
	// ranges can be spread to within about a tenth.
	rangesPerMember = 3
	// Behind a full link, a range above coarseFactor times that is split before any load is balanced.
	coarseFactor = 2
	// No range below minHotLoad is hot, so a node that is saturated by something else splits nothing.
	minHotLoad = 8
	// sharedSpareShare is the mean utilization, as a part of the highest, up to which members that
	// have the same ranges have CPU to spare.
	sharedSpareShare = 0.6
)

// heat is what the members' measures say about the cluster.
type heat struct {
	// busy is set if some member is. Load is then worth moves, however little there is.
	busy bool
	// linkFull is set if some member has saturated its link.
	linkFull bool
	// strained are the members that have lately been saturated.
	strained []uint64
	// total is the load of all ranges. Above limit, a range on a strained member is hot.
	total, limit float64
	// anchor is the hottest range that is too coarse and cannot be divided, while a link is full. It may be nil.
	// Its leader could neither send its history nor hand it over meanwhile, so the other ranges move away instead.
	anchor *Range
}

// measureHeat looks at the members that are heard.
func (s *step) measureHeat() (h heat) {
	for i := range s.layout.members {
		m := &s.layout.members[i]
		if !m.Heard {
			continue
		}
		h.busy = h.busy || m.Peak >= load.Busy || m.Saturated != ""
		h.linkFull = h.linkFull || m.Saturated == load.Link
		if m.Saturated != "" {
			h.strained = append(h.strained, m.NodeID)
		}
	}
	for i := range s.Ranges {
		h.total += s.Ranges[i].Load
	}
	members := max(countMembers(s.layout.members, (*Member).accepts), 1)
	h.limit = max(h.total/float64(rangesPerMember*members), minHotLoad)
	for i := 0; h.linkFull && i < len(s.Ranges); i++ {
		if r := &s.Ranges[i]; r.Indivisible && r.Load > coarseFactor*h.limit && (h.anchor == nil || r.Load > h.anchor.Load) {
			h.anchor = r
		}
	}
	return h
}

// strains reports whether a range has a replica on a strained member.
func (h *heat) strains(r *Range) bool {
	return slices.ContainsFunc(h.strained, func(node uint64) bool { return r.Desc.ReplicaOn(node) != nil })
}

// isHot reports whether a range has much of the load of a strained member.
func (h *heat) isHot(r *Range) bool { return r.Load > h.limit && h.strains(r) }

// needsLeaders reports whether a range must be split so that several leaders can send its writes.
func (h *heat) needsLeaders(r *Range) bool {
	return h.linkFull && h.isHot(r) && len(r.Desc.Replicas) > 1
}

// isCoarse reports whether a range needs several such splits. It is not moved meanwhile.
func (h *heat) isCoarse(r *Range) bool {
	return h.needsLeaders(r) && r.Load > coarseFactor*h.limit && !r.Indivisible
}

// mustSplit reports whether a range's load has doubled during its move, to more than a member's link should carry.
// It cannot split until the move ends. If no split helps, its next move is left alone.
func (s *step) mustSplit(r *Range) bool {
	return !s.Paused && s.heat.needsLeaders(r) && r.Load > rangesPerMember*s.heat.limit && r.Load > 2*r.LoadAtMove
}

// overloads reports whether load would go to a saturated member from one that is not even busy, as
// with a smaller machine.
func overloads(fromPercent, toPercent int) bool {
	return toPercent >= load.Saturated && fromPercent < load.Busy
}
