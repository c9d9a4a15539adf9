package client

import (
	"slices"

	"github.com/hawser-kv/hawser/proto/placementpb"
)

// panelProbes is for how many probes a panel is kept, so that a nearer voter gets its turn.
const panelProbes = 256

// panel is the voters that a node probes: the first that have answered a probe to all, as many as a
// majority needs. It only saves messages. An answer is accepted by the same rule, whoever was asked.
// The zero value is chosen with the next probe.
type panel struct {
	// since is the first probe that went to all.
	since uint64
	// nodes are in the order of their answers. It only grows, so callers may keep a part.
	nodes []uint64
}

// answered notes that another voter has witnessed a probe.
func (p *panel) answered(nodeID, probe uint64) {
	if p.since != 0 && probe >= p.since && !slices.Contains(p.nodes, nodeID) {
		p.nodes = append(p.nodes, nodeID)
	}
}

// choose returns the voters that get a probe of the node self, which may be among them.
func (p *panel) choose(voters *placementpb.Quorum, self, probe uint64) []uint64 {
	all, needed := voters.Nodes, int(voters.Needed)
	if slices.Contains(all, self) {
		needed--
	}
	if p.since == 0 || probe >= p.since+panelProbes || slices.ContainsFunc(p.nodes, func(id uint64) bool { return !slices.Contains(all, id) }) {
		*p = panel{since: probe}
	}
	if len(p.nodes) >= needed {
		return p.nodes[:max(needed, 0)]
	}
	// Of equally near voters the first ones win, so nodes begin with different ones.
	first := self % uint64(max(len(all), 1))
	return slices.Concat(all[first:], all[:first])
}
