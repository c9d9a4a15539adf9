package control

import (
	"github.com/hawser-kv/hawser/placement/planner"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// need is what the reconciler can do for a range.
type need uint8

const (
	needsNothing need = iota
	needsWork
	// needsDestination: the range is not as it should be, and nothing can be done now.
	needsDestination
)

// needOf returns what a range needs. One that must be cut first has no destination until then.
func (v *view) needOf(x *rangeState) need {
	g, layout := v.plannable(x), v.layout
	switch {
	case x.Intent == nil && layout.Steady(&g):
		return needsNothing
	case !layout.MayHaveQuorum(&planner.Group{Desc: x.Desc}):
		return needsNothing // until a member returns, which starts a scan
	case x.Intent != nil:
		return needsWork
	}
	if change, wait := layout.Next(g); change == nil && !wait {
		return needsDestination
	}
	return needsWork
}

// scan is the result of a visit to all ranges.
type scan struct {
	// unsettled counts, for each member, the ranges that did not match its role. A count of 0 stays
	// true until the members change.
	unsettled []int
	// leaving has the holdings of the members that are being removed.
	leaving map[uint64]holdings
	// work are the ranges that need it. unmovable are those whose orders cannot be carried out.
	work, unmovable []uint64
	// stranded: some range is not as it should be, and nothing can be done for it now.
	stranded bool
}

// scanPause is the least time between two scans: 50 ms for each full thousand ranges.
func scanPause(ranges int) planner.Millis { return planner.Millis(ranges/1000) * 50 }

// due reports whether a scan should begin.
func (r *reconciler) due() bool {
	if !r.counted() {
		return r.stale && r.view.meta.Desc != nil
	}
	return r.stale && len(r.queue) == 0 && r.view.now-r.scanned >= scanPause(len(r.table.rows))
}

func (r *reconciler) begin() work {
	r.stale, r.scanning = false, true
	discard := func() { r.stale, r.scanning, r.missed = true, false, nil }
	return work{abandon: discard, run: func(s *snapshot) func() {
		result := scanOn(s)
		return func() {
			if r.view.unchangedSince(s) {
				r.adopt(s, result)
			} else {
				discard()
			}
		}
	}}
}

// scanOn finds the ranges that need work, and leaves what each member holds in s.members.
func scanOn(s *snapshot) scan {
	result := scan{unsettled: countUnsettled(s), leaving: map[uint64]holdings{}}
	for i, m := range s.members {
		if s.members[i].Usage = s.stores[m.NodeID].space(); m.Role.Leaving() {
			result.leaving[m.NodeID] = holdingsOf(s, m.NodeID)
		}
	}
	for _, x := range s.ranges {
		g := x.group(false)
		s.layout.Count(&g, x.figures.at(s.now).load)
		if c := x.Intent.GetChange(); c.GetKind() == rangepb.ReplicaChange_KIND_ADD_LEARNER && x.mayHaveQuorum(s.layout) {
			s.layout.Begin(&g, c) // the descriptor does not show it yet
		}
	}
	for _, x := range s.ranges {
		if x.active {
			continue
		}
		switch s.needOf(x) {
		case needsWork:
			result.work = append(result.work, x.id())
		case needsDestination:
			if result.stranded = true; x.order != nil {
				result.unmovable = append(result.unmovable, x.id())
			}
		}
	}
	return result
}

// adopt takes a scan of the current members. A range that has changed since does no harm in the
// queue, and whatever changed it has queued it or asked for another scan.
func (r *reconciler) adopt(s *snapshot, result scan) {
	copy(r.view.members, s.members)
	for _, change := range r.missed {
		change()
	}
	r.scan, r.scanned = result, r.view.now
	r.scanning, r.missed, r.changed = false, nil, true
	for _, unresponsive := range []bool{false, true} {
		for _, id := range result.work {
			if x := r.table.get(id); x != nil && !x.active && !x.queued && x.unresponsive == unresponsive {
				r.push(x)
			}
		}
	}
	for _, id := range result.unmovable {
		if x := r.table.get(id); x != nil {
			r.enqueue(x)
		}
	}
}

// countUnsettled counts, for each member, the ranges that do not match its role yet. Only a member
// that is leaving waits for a range that stays without a quorum.
func countUnsettled(s *snapshot) []int {
	counts := make([]int, len(s.members))
	for _, x := range s.ranges {
		count := func(i int) {
			if s.members[i].Role.Leaving() || !s.staysLost(x) {
				counts[i]++
			}
		}
		changing := -1
		if in := x.Intent; in != nil && !partOfMove(x, s.member(in.Change.NodeId).Role) {
			if changing = s.index(in.Change.NodeId); changing >= 0 {
				count(changing)
			}
		}
		s.layout.Unsettled(x.group(false), func(i int) {
			if i != changing {
				count(i)
			}
		})
	}
	return counts
}

// partOfMove reports whether a range's intent belongs to a move, and so to no member's job. role is
// that of the member that it concerns. One that is leaving waits for every change.
func partOfMove(x *rangeState, role placementpb.MemberRole) bool {
	incoming, _ := x.Desc.Move()
	return (incoming != nil || x.Intent.Change.Replaces != 0) && role == roleVoter
}
