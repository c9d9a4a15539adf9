package ui

import (
	"slices"
	"strings"
	"testing"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/tests/support/processes"
)

// A range is normally reported to a new sequencer within a second. This one is not, because its only replica was on the old one.
func TestTheSizeIsUnknownAfterAFailoverUntilAllRangesAreReported(t *testing.T) {
	cluster, ctx := startCluster(t, "--replicas=1"), t.Context()
	c, admin := cluster.Client(t), adminOf(t, cluster)
	must(t)(c.Put(ctx, "key", strings.Repeat("x", 1<<20)))
	var holder int
	change(t, func() error {
		st, err := admin.ClusterStatus(ctx, &adminpb.ClusterStatusRequest{})
		if err != nil {
			return err
		}
		member := func(id uint64) int {
			name := st.Nodes[slices.IndexFunc(st.Nodes, func(n *adminpb.NodeStatus) bool { return n.NodeId == id })].Name
			return slices.IndexFunc(cluster.Members, func(m *processes.Member) bool { return m.Name == name })
		}
		holders := slices.DeleteFunc(slices.Clone(st.Nodes), func(n *adminpb.NodeStatus) bool { return n.Replicas == 0 })
		if len(holders) > 1 || st.SequencerNodeId == 0 {
			return status.Error(codes.Unavailable, "the cluster has not settled")
		}
		holder = member(holders[0].NodeId)
		_, err = cluster.Client(t, cluster.Members[member(st.SequencerNodeId)]).MoveLeader(ctx, holders[0].NodeId)
		return err
	})
	p, server := newPage(t), cluster.Members[holder]
	p.open(cluster.Members[(holder+1)%3])
	p.await(shows("#data", "1.0 MiB"))

	server.Kill()
	p.await(shows("#nodes tr.down", server.Name) + "&&" + shows("#nodes tr:not(.down)", "sequencer") + "&&" + shows("#jobs", "No jobs"))
	if !p.holds(shows("#data", "Unknown") + "&&" + shows("#summary .notice", "until every range has been reported") + "&& !" + shows("#nodes td", "0 B")) {
		t.Errorf("the page claims to know the size:\n%s", p.text())
	}
	p.screenshot("failover")
	must(t)(nil, server.Start())
	p.await(shows("#data", "1.0 MiB"))
}
