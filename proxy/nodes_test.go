package proxy

import (
	"context"
	"fmt"
	"strings"
	"testing"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/proxy/router"
)

// otherNodes is a cluster whose nodes answer as a test says.
type otherNodes struct {
	fakeCluster
	loads    func(context.Context) map[uint64]*placementpb.NodeLoad
	transfer func(ctx context.Context, rangeID, node uint64) error
}

func (o *otherNodes) NodeLoads(ctx context.Context) map[uint64]*placementpb.NodeLoad {
	return o.loads(ctx)
}

func (o *otherNodes) TransferLeader(ctx context.Context, rangeID, node uint64) error {
	return o.transfer(ctx, rangeID, node)
}

// TestNodesAreListedWithWhatTheySay: those that do not answer, too. Of two nodes that
// believe to lead a range the one of the higher term does.
func TestNodesAreListedWithWhatTheySay(t *testing.T) {
	b := newBackend(t, router.Config{}, "m")
	for _, d := range b.mu.dir {
		d.Replicas = append(d.Replicas, replicasOn(1, 2, 3)[:2+d.RangeId%2]...)
	}
	b.router = b.newRouter(router.Config{})
	_, addr := startServer(t, b, func(c *Config) {
		c.Members = &fakeMembers{known: []*placementpb.Node{{NodeId: 1, Name: "a", Version: "v1"}, {NodeId: 2, Name: "b"}, {NodeId: 3, Name: "c"}}, err: router.ErrTimeout}
		others := new(otherNodes)
		c.Cluster = others
		others.loads = func(ctx context.Context) map[uint64]*placementpb.NodeLoad {
			if _, ok := ctx.Deadline(); !ok {
				t.Error("the nodes are waited for without end")
			}
			return map[uint64]*placementpb.NodeLoad{
				1: {Leads: []*placementpb.LedRange{{RangeId: 1, Term: 4}}, DiskUsed: 10, DiskFree: 20},
				3: {Leads: []*placementpb.LedRange{{RangeId: 1, Term: 7}}, DiskUsed: 30},
			}
		}
	})
	admin := adminpb.NewAdminClient(dial(t, addr))
	nodes, err := admin.ListNodes(t.Context(), &adminpb.ListNodesRequest{})
	if err != nil {
		t.Fatal(err)
	}
	got := ""
	for _, n := range nodes.Nodes {
		got += fmt.Sprintf("%d %s %q replicas=%d alive=%t leaders=%d %d %d\n", n.NodeId, n.Name, n.Version, n.Replicas, n.Alive, n.Leaders, n.DiskUsed, n.DiskFree)
	}
	if want := "1 a \"v1\" replicas=2 alive=true leaders=1 10 20\n2 b \"\" replicas=2 alive=false leaders=0 0 0\n3 c \"\" replicas=1 alive=true leaders=1 30 0\n"; got != want {
		t.Errorf("nodes\n%swant\n%s", got, want)
	}
	ranges, err := admin.ListRanges(t.Context(), &adminpb.ListRangesRequest{})
	if err != nil {
		t.Fatal(err)
	}
	if len(ranges.Ranges) != 2 || ranges.Ranges[0].LeaderNodeId != 3 || ranges.Ranges[1].LeaderNodeId != 0 || ranges.Nodes[2] != "b" {
		t.Errorf("ranges %v", ranges)
	}
}

// TestTransferOfALeaderSaysWhatIsWrong: in words for who typed the command.
func TestTransferOfALeaderSaysWhatIsWrong(t *testing.T) {
	b := newBackend(t, router.Config{})
	b.mu.dir[0].Replicas = replicasOn(1, 2, 3)
	b.router = b.newRouter(router.Config{})
	said := map[uint64]error{}
	_, addr := startServer(t, b, func(c *Config) {
		others := new(otherNodes)
		c.Cluster = others
		others.loads = func(context.Context) map[uint64]*placementpb.NodeLoad {
			return map[uint64]*placementpb.NodeLoad{1: {}, 2: {}}
		}
		others.transfer = func(_ context.Context, rangeID, node uint64) error {
			if rangeID != 1 {
				t.Errorf("range %d is handed over", rangeID)
			}
			return said[node]
		}
	})
	admin := adminpb.NewAdminClient(dial(t, addr))
	for _, tc := range []struct {
		id, node uint64
		says     error
		code     codes.Code
		text     string
	}{
		{id: 1, node: 2},
		{id: 9, node: 2, code: codes.NotFound, text: "no range 9"},
		{id: 1, node: 10, code: codes.FailedPrecondition, text: "node a has no replica of range 1"},
		{id: 1, node: 3, code: codes.FailedPrecondition, text: "node 3 does not answer"},
		{id: 1, node: 1, says: &rangepb.Error{Kind: rangepb.NotLeader, RangeID: 1}, code: codes.FailedPrecondition, text: "has no leader"},
		{id: 1, node: 1, says: &rangepb.Error{Kind: rangepb.Dropped, RangeID: 1}, code: codes.FailedPrecondition, text: "try again"},
		{id: 1, node: 1, says: &rangepb.Error{Kind: rangepb.Stopped, RangeID: 1}, code: codes.Unavailable, text: "server stopped"},
	} {
		said[tc.node] = tc.says
		_, err := admin.TransferLeader(t.Context(), &adminpb.TransferLeaderRequest{RangeId: tc.id, NodeId: tc.node})
		if status.Code(err) != tc.code || !strings.Contains(status.Convert(err).Message(), tc.text) {
			t.Errorf("range %d to node %d: %v, want %s, %q", tc.id, tc.node, err, tc.code, tc.text)
		}
	}
}

func replicasOn(nodes ...uint64) (replicas []*rangepb.Replica) {
	for i, n := range nodes {
		replicas = append(replicas, &rangepb.Replica{NodeId: n, ReplicaId: uint64(i + 1)})
	}
	return replicas
}
