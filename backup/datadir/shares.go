package datadir

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"slices"

	"github.com/hawser-kv/hawser/backup"
	"github.com/hawser-kv/hawser/placement/meta"
	"github.com/hawser-kv/hawser/placement/planner"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// division says which founders of a restored cluster hold which keys. Each of them computes it.
type division struct {
	// nodes are the founders with their labels.
	nodes  []*placementpb.Node
	shares []planner.Share
}

// divide places data of some sizes under a restored configuration, which may be nil.
func (m Founder) divide(c *placementpb.Configuration, data []planner.KeyBytes) division {
	f, settings := m.founding(), c.GetSettings()
	cluster := planner.FirstCluster{
		Replicas: f.Replication(), Rules: settings.GetRules(), MaxBytes: int64(settings.GetRangeMaxBytes()), Boundaries: c.GetBoundaries(), Data: data,
	}
	if asked := settings.GetAskedReplicas(); m.AutoReplicas && asked > 0 && cluster.Rules.For(nil).LimitsMembers() {
		cluster.Replicas = int(asked)
	}
	d := division{nodes: m.labelled(c.GetMembers())}
	for i, n := range d.nodes {
		cluster.Founders = append(cluster.Founders, planner.Founder{Node: n, Capacity: f.Members[i].Capacity})
	}
	d.shares = planner.First(&cluster)
	return d
}

// allHoldAll reports whether divide gives every founder all keys, whatever their sizes.
func (m Founder) allHoldAll(c *placementpb.Configuration) bool {
	f, rules := m.founding(), c.GetSettings().GetRules()
	return f.Replication() == len(f.Members) && len(rules.GetRules()) == 0
}

// labelled returns the founders with the labels that they have after their start. For each, that is like a restart of the former
// member with its name. Unless the founders' configured labels are known, they are taken to be unchanged.
func (m Founder) labelled(former []*placementpb.Node) []*placementpb.Node {
	f := m.founding()
	known := f.Agreement != nil || slices.ContainsFunc(f.Members, func(m *placementpb.FoundingMember) bool { return len(m.Labels) > 0 })
	nodes := f.List().Nodes
	if !f.Several() {
		return nodes
	}
	for i, n := range nodes {
		before := &placementpb.Node{}
		if at := slices.IndexFunc(former, func(other *placementpb.Node) bool { return other.Name == n.Name }); at >= 0 {
			before = former[at]
		}
		n.ConfiguredLabels = before.ConfiguredLabels
		if known {
			n.ConfiguredLabels = f.Members[i].Labels
		}
		meta.KeepLabels(n, before)
	}
	return nodes
}

// sharesOf returns the shares as a member sees them.
func (d division) sharesOf(nodeID uint64) []backup.Share {
	shares := make([]backup.Share, len(d.shares))
	for i, s := range d.shares {
		shares[i] = backup.Share{Start: s.Start, Held: slices.Contains(s.Nodes, nodeID)}
	}
	return shares
}

// assign gives the first ranges their replicas, and the members their labels. No range may reach across the start of a share.
func (d division) assign(first *placementpb.Bootstrap) {
	if len(first.Nodes) > 0 {
		first.Nodes = d.nodes
	}
	shares := d.shares
	for _, r := range first.Ranges {
		if len(shares) > 1 && bytes.Equal(shares[1].Start, r.Start) {
			shares = shares[1:]
		}
		r.Replicas = nil
		for i, node := range shares[0].Nodes {
			r.Replicas = append(r.Replicas, &rangepb.Replica{NodeId: node, ReplicaId: uint64(i + 1)})
		}
	}
}

// appendTo appends how the division differs from that of an empty cluster, in which the members plain hold all keys and none has a
// label. Release 0.9.0 restores only that state, so it must add nothing to the cluster ID.
func (d division) appendTo(b []byte, plain []uint64) []byte {
	if len(d.shares) > 1 || !slices.Equal(d.shares[0].Nodes, plain) {
		for _, s := range d.shares {
			b = append(binary.AppendUvarint(b, uint64(len(s.Start))), s.Start...)
			b = fmt.Appendf(b, "%x", s.Nodes)
		}
	}
	for _, n := range d.nodes {
		if labels := n.AllLabels(); len(labels)+len(n.ConfiguredLabels) > 0 {
			b = fmt.Appendf(b, "%x%x%x", n.NodeId, placementpb.FormatLabels(labels), placementpb.FormatLabels(n.ConfiguredLabels))
		}
	}
	return b
}

// warnings names the rules that no founder is known to meet.
func (d division) warnings(rules *placementpb.Rules) (warnings []string) {
	for _, rule := range rules.GetRules() {
		if len(d.nodes) > 1 && !slices.ContainsFunc(d.nodes, rule.Admits) {
			warnings = append(warnings, fmt.Sprintf("No member is known to meet rule %q, so its keys move once some do; "+
				"to place them now, restore with the members' labels (docs/reference/backup.md#shares)", rule.Name))
		}
	}
	return warnings
}
