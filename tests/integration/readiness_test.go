package integration

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc/metadata"

	"github.com/hawser-kv/hawser/cmd/node"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proxy"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

// readHealth is the read of `etcdctl endpoint health`, without the client's retries.
func readHealth(ctx context.Context, c *clientv3.Client) error {
	_, err := pb.NewKVClient(c.ActiveConnection()).Range(ctx, &pb.RangeRequest{Key: []byte("health")})
	if errors.Is(rpctypes.Error(err), rpctypes.ErrPermissionDenied) {
		return nil
	}
	return err
}

func awaitHealth(ctx context.Context, t *testing.T, c *clientv3.Client) {
	t.Helper()
	var err error
	testcluster.Wait(t, func() string { return fmt.Sprint("good health: ", err) }, func() bool {
		err = readHealth(ctx, c)
		return err == nil || ctx.Err() != nil
	})
	if err != nil {
		t.Fatal(err)
	}
}

func memberStatus(ctx context.Context, t *testing.T, c *clientv3.Client) *pb.StatusResponse {
	t.Helper()
	s, err := pb.NewMaintenanceClient(c.ActiveConnection()).Status(ctx, &pb.StatusRequest{})
	if err != nil {
		t.Fatal(err)
	}
	return s
}

func anyFollower(c *testcluster.Cluster) *testcluster.Node {
	leader := c.Leader()
	return c.Nodes[slices.IndexFunc(c.Nodes, func(n *testcluster.Node) bool { return n != leader })]
}

func TestNodeThatIsBehindFailsEveryHealthSignal(t *testing.T) {
	t.Parallel()
	gate := testcluster.NewGate()
	defer gate.Open()
	c := testcluster.StartCluster(t, 3, testcluster.Options{Configure: quickElections, Splits: []string{"m"}})
	slow := anyFollower(c)
	slow.Close()
	slow.SetFS(gate.FS(vfs.Default))
	slow.Restart()
	there, here := c.Leader().Client(), slow.Client()

	// etcdctl takes "permission denied" for good health.
	must := func(_ any, err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	ctx := bounded(t)
	must(there.UserAdd(ctx, "root", "secret"))
	must(there.UserGrantRole(ctx, "root", "root"))
	must(there.UserAdd(ctx, "probe", "secret"))
	must(there.AuthEnable(ctx))
	as := func(user string, c *clientv3.Client) context.Context {
		resp, err := c.Authenticate(ctx, user, "secret")
		must(nil, err)
		return metadata.AppendToOutgoingContext(t.Context(), rpctypes.TokenFieldNameGRPC, resp.Token)
	}
	root, rootHere, unprivileged := as("root", there), as("root", here), as("probe", here)
	limited := func(ctx context.Context) context.Context {
		deadline, _ := bounded(t).Deadline()
		ctx, cancel := context.WithDeadline(ctx, deadline)
		t.Cleanup(cancel)
		return ctx
	}
	clusterStatus := func() *adminpb.ClusterStatusResponse {
		st, err := adminpb.NewAdminClient(there.ActiveConnection()).ClusterStatus(limited(root), &adminpb.ClusterStatusRequest{})
		must(nil, err)
		return st
	}
	awaitHealth(limited(unprivileged), t, here)

	gate.Shut()
	// The key "health" is in the other range.
	testcluster.Wait(t, func() string { return "a put" }, func() bool {
		_, err := there.Put(limited(root), "z", "v")
		return err == nil
	})
	if err := readHealth(limited(unprivileged), here); !errors.Is(err, proxy.ErrCatchingUp) {
		t.Errorf("endpoint health: %v", err)
	}
	var st *adminpb.ClusterStatusResponse
	testcluster.Wait(t, func() string { return fmt.Sprint("cluster status to name the node: ", st) }, func() bool {
		st = clusterStatus()
		return st.Health == "degraded" && st.FailuresSurvived == 0 && st.UnderReplicatedRanges > 0 &&
			slices.ContainsFunc(st.Nodes, func(n *adminpb.NodeStatus) bool { return n.CatchingUp && n.NodeId == slow.Inside().Core().NodeID })
	})
	for path, want := range map[string]int{"/health": 503, "/readyz": 503, "/livez": 200, "/health?serializable=true": 200} {
		if got, body := probe(t, "tcp", slow.Inside().ClientAddr(), "GET", path, ""); got != want {
			t.Errorf("%s: %d %s, want %d", path, got, body, want)
		}
	}
	behind, ahead := memberStatus(limited(rootHere), t, here), memberStatus(limited(root), t, there)
	if len(behind.Errors) != 1 || !strings.Contains(behind.Errors[0], "catching up") ||
		behind.RaftAppliedIndex >= behind.RaftIndex || behind.RaftAppliedIndex >= ahead.RaftIndex {
		t.Errorf("status %v, beside %v", behind, ahead)
	}
	if got, err := here.Get(limited(rootHere), "z"); err != nil || got.Count != 1 {
		t.Errorf("another read: %v, %v", got, err)
	}
	awaitHealth(limited(root), t, there)

	gate.Open()
	awaitHealth(limited(unprivileged), t, here)
	testcluster.Wait(t, func() string { return "a healthy cluster with equal indexes" }, func() bool {
		st, a, b := clusterStatus(), memberStatus(limited(rootHere), t, here), memberStatus(limited(root), t, there)
		return st.Health == "healthy" && st.FailuresSurvived == 1 && len(a.Errors) == 0 &&
			a.RaftIndex == b.RaftIndex && a.RaftAppliedIndex == b.RaftIndex
	})
}

// quiesceSoon and awaitQuiescence bring about ranges whose leaders contact nobody.
func quiesceSoon(cfg *node.CoreConfig) { cfg.Limits.IdleTicks = 12 }

func awaitQuiescence(t *testing.T, nodes ...*testcluster.Node) {
	t.Helper()
	testcluster.Wait(t, func() string { return "all ranges to quiesce" }, func() bool {
		return !slices.ContainsFunc(nodes, func(n *testcluster.Node) bool { return n.Inside() != nil && len(n.Inside().Core().Ranges.Loaded()) > 0 })
	})
}

func TestHealthWaitsForQuiescedRangesThatMissedChanges(t *testing.T) {
	t.Parallel()
	c := testcluster.StartCluster(t, 3, testcluster.Options{Configure: quickElections, Tune: quiesceSoon, Splits: []string{"m", "s"}})
	away := anyFollower(c)
	awaitQuiescence(t, c.Nodes...)
	away.Close()
	put, err := c.Leader().Client().Put(bounded(t), "n", "v")
	if err != nil {
		t.Fatal(err)
	}
	c.Leader().Split("x")
	awaitQuiescence(t, c.Nodes...)

	away.Restart()
	awaitHealth(bounded(t), t, away.Client())
	core := away.Inside().Core()
	if resolved, _ := core.Ranges.Resolved(core.Router.Directory().Lookup([]byte("n")).RangeId); resolved < put.Header.Revision {
		t.Errorf("healthy at revision %d of %d", resolved, put.Header.Revision)
	}
	if _, ok := core.Ranges.Resolved(core.Router.Directory().Lookup([]byte("x")).RangeId); !ok {
		t.Error("healthy without the range that was split off")
	}
}

func TestHealthOfANewMemberWaitsForItsVotes(t *testing.T) {
	t.Parallel()
	c := testcluster.StartCluster(t, 3, testcluster.Options{Configure: quickElections, Splits: []string{"m", "s"}})
	client := c.Leader().Client()
	testcluster.Wait(t, func() string { return "member add" }, func() bool {
		_, err := client.MemberAdd(bounded(t), []string{c.PeerURL(3)})
		return err == nil
	})
	joiner := c.NewJoiner()
	joiner.Restart()
	awaitHealth(bounded(t), t, joiner.Client())
	core := joiner.Inside().Core()
	for _, d := range core.Router.Directory().All() {
		if !d.HasVoterOn(core.NodeID) {
			t.Errorf("healthy without a vote in %v", d)
		}
	}
}

// Restore procedures add 1.2 times the highest Raft index to the revision of an old snapshot.
func TestRaftIndexesOutgrowTheRevision(t *testing.T) {
	if testing.Short() {
		t.Skip("a long run")
	}
	t.Parallel()
	c := testcluster.StartCluster(t, 3, testcluster.Options{})
	clients := []*clientv3.Client{c.Nodes[0].Client(), c.Nodes[1].Client(), testcluster.StartProxy(t, testcluster.Options{}, c.PeerURL(0)).Client()}
	ctx := bounded(t)
	var revision int64
	for range 100 {
		put, err := clients[0].Put(ctx, "k", "v")
		if err != nil {
			t.Fatal(err)
		}
		revision = put.Header.Revision
	}
	for _, client := range clients {
		awaitHealth(ctx, t, client)
		if s := memberStatus(ctx, t, client); s.RaftIndex < s.RaftAppliedIndex || s.RaftAppliedIndex < uint64(revision) {
			t.Errorf("at revision %d: %v", revision, s)
		}
	}
}
