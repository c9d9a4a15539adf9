package simulation

import (
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// scatter moves some replicas of each range to random nodes, and then begins the mover's other work.
// Ranges start on the first nodes and have too little data for the planner to spread them, so most
// nodes of a large world would otherwise hold none.
func (m *mover) scatter() {
	all := m.ranges()
	if len(all) == 0 {
		m.until("a directory", func() bool { return len(m.ranges()) > 0 }, m.scatter)
		return
	}
	left := len(all)
	for i, d := range all {
		first := m.randomMember()
		if outsider := m.w.opt.Nodes - 1 - i; outsider >= placementpb.MaxMetaVoters { // It is to have partial cuts, and local as well as remote ranges.
			first = m.w.nodes[outsider]
		}
		m.moveAway(d.RangeId, d.Replicas[m.w.rng.IntN(len(d.Replicas)):], first, func() {
			if left--; left == 0 {
				m.scattered = true
				m.next()
			}
		})
	}
}

func (m *mover) randomMember() *simNode {
	members := m.w.remaining()
	return members[m.w.rng.IntN(len(members))]
}

// moveAway moves some replicas of a range, one after the other: the first to a given node, and the
// others to any. It passes over a move that is refused.
func (m *mover) moveAway(rangeID uint64, replicas []*rangepb.Replica, to *simNode, then func()) {
	if len(replicas) == 0 {
		then()
		return
	}
	m.run(&placementpb.PlacementRequest{
		Action: placementpb.PlacementRequest_ACTION_MOVE, RangeId: rangeID,
		NodeId: replicas[0].NodeId, TargetNodeId: to.id(),
	}, true, func(bool) { m.moveAway(rangeID, replicas[1:], m.randomMember(), then) })
}
