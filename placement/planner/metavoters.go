package planner

import (
	"math"
	"slices"

	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// minMetaVoters is the smallest group that survives a failure.
const minMetaVoters = 3

// MetaLayout is MetaLayoutOf for a group whose voters are unknown. Lost members then keep their votes
// unless five others are up.
func MetaLayout(members []Member) Layout { return MetaLayoutOf(members, nil, MaxMetaVoters) }

// MetaLayoutOf returns the layout of the meta group, of which every member holds a replica. Its
// voters are those that survive the most failures: a lost member keeps its vote only to fill an odd
// number of seats. A draining member gives its vote up if five others can vote.
//
// With three members left there are three seats, unless ranges have more replicas than that. These
// would not survive a failure anyway, and five seats let any three members restore the quorum.
func MetaLayoutOf(members []Member, group *rangepb.RangeDescriptor, replicas int) Layout {
	var up, staying, seated int
	for _, m := range members {
		if m.Role == roleVoter && !m.Lost {
			up, staying = up+count(!m.Down), staying+count(!m.Down && !m.Draining)
			seated += count(!m.Down && !m.Unfit || group.HasVoterOn(m.NodeID))
		}
	}
	vacant := MaxMetaVoters - seated
	if seated <= minMetaVoters && replicas <= minMetaVoters {
		vacant = minMetaVoters - seated
	}
	members = slices.Clone(members)
	var electable []uint64
	for i := range members {
		m := &members[i]
		if m.Zone != "" && m.accepts() {
			electable = append(electable, m.NodeID)
		}
		switch {
		case m.Role != roleVoter, m.Lost && group == nil && up < MaxMetaVoters:
		case m.Lost && vacant > 0 && group.HasVoterOn(m.NodeID):
			vacant--
		case m.Lost, m.Draining && staying >= MaxMetaVoters:
			m.Role = placementpb.MemberRole_MEMBER_ROLE_LEARNER
		}
		m.Lost, m.Draining = false, false
	}
	l := newLayout(members, MaxMetaVoters, math.MaxInt)
	l.meta, l.electable = true, electable
	return l
}
