package planner

import (
	"cmp"
	"math"
	"slices"

	"github.com/hawser-kv/hawser/internal/survival"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// minMetaVoters is the smallest group that survives a failure.
const minMetaVoters = 3

// MetaLayout returns the layout of the meta group, of which every member holds a replica. Its
// voters are those that survive the most failures: a lost member keeps its vote only to fill an odd
// number of seats. A draining member votes only in a seat that no other can take.
//
// With three members left there are three seats, unless ranges have more replicas than that. These
// would not survive a failure anyway, and five seats let any three members restore the quorum.
func MetaLayout(members []Member, group *rangepb.RangeDescriptor, replicas int) Layout {
	seated := 0
	for _, m := range members {
		if m.Role == roleVoter && !m.Lost {
			seated += count(fillsSeat(m, group))
		}
	}
	vacant := placementpb.MaxMetaVoters - seated
	if seated <= minMetaVoters && replicas <= minMetaVoters {
		vacant = minMetaVoters - seated
	}
	needed := drainingVoters(members, group)
	members = slices.Clone(members)
	var electable []uint64
	for i := range members {
		m := &members[i]
		if m.Zone != "" && m.accepts() {
			electable = append(electable, m.NodeID)
		}
		switch {
		case m.Role != roleVoter:
		case m.Lost && vacant > 0 && group.HasVoterOn(m.NodeID):
			vacant--
		case m.Lost, m.Draining && !slices.Contains(needed, m.NodeID):
			m.Role = placementpb.MemberRole_MEMBER_ROLE_LEARNER
		}
		m.Lost, m.Draining = false, false
	}
	l := newLayout(members, placementpb.MaxMetaVoters, math.MaxInt)
	l.meta, l.electable = true, electable
	return l
}

// WithoutSpreading returns the meta group's layout in which no vote moves only for its zone.
func (l Layout) WithoutSpreading() Layout {
	l.electable = nil
	return l
}

// fillsSeat reports whether a member has a meta vote or could take one now.
func fillsSeat(m Member, group *rangepb.RangeDescriptor) bool {
	return !m.Down && !m.Unfit || group.HasVoterOn(m.NodeID)
}

// drainingVoters returns the draining members that fill the seats which the others leave. Among those that can, one that
// gives no zone a quorum comes first, and then one that has a vote.
func drainingVoters(members []Member, group *rangepb.RangeDescriptor) (ids []uint64) {
	var draining []Member
	var zones []string // of the seats that are filled
	for _, m := range members {
		switch {
		case m.Role != roleVoter || m.Lost:
		case m.Draining:
			draining = append(draining, m)
		case fillsSeat(m, group):
			zones = append(zones, m.Zone)
		}
	}
	crowds := func(m Member) bool {
		return m.Zone != "" && survival.MembersIn(zones, m.Zone) >= placementpb.MaxMetaVoters/2
	}
	for len(zones) < placementpb.MaxMetaVoters && len(draining) > 0 {
		best := slices.MinFunc(draining, func(a, b Member) int {
			return cmp.Or(
				count(fillsSeat(b, group))-count(fillsSeat(a, group)),
				count(crowds(a))-count(crowds(b)),
				count(group.HasVoterOn(b.NodeID))-count(group.HasVoterOn(a.NodeID)),
				count(a.Down)-count(b.Down),
				count(a.Unfit)-count(b.Unfit),
			)
		})
		draining = slices.DeleteFunc(draining, func(m Member) bool { return m.NodeID == best.NodeID })
		ids, zones = append(ids, best.NodeID), append(zones, best.Zone)
	}
	return ids
}
