package integration

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"

	"github.com/hawser-kv/hawser/cmd/config"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

// startWithThreeReplicas returns five nodes, those that hold the first range, and the others. The
// range from "b" on has a quorum without the first two holders.
func startWithThreeReplicas(t *testing.T) (e *elastic, holders, others []*testcluster.Node) {
	e = &elastic{t: t, Cluster: testcluster.StartCluster(t, 5, testcluster.Options{
		Splits: []string{"b"}, Configure: func(c *config.Config) { quickElections(c); c.Replicas = 3 },
	})}
	e.via = e.Nodes[0].Client()
	must(t)(e.admin().SetSettings(t.Context(), &adminpb.SetSettingsRequest{Settings: &adminpb.ClusterSettings{Planner: new(false)}}))
	for _, n := range e.Nodes {
		if e.rangeOf("a").HasVoterOn(idOf(n)) {
			holders = append(holders, n)
		} else {
			others = append(others, n)
		}
	}
	if !e.rangeOf("b").HasVoterOn(idOf(others[0])) {
		e.move("b", holders[0], others[0])
	}
	e.via = others[0].Client()
	return e, holders, others
}

func awaitPath(t *testing.T, address, path string, code int, text string) {
	t.Helper()
	var got int
	var body string
	testcluster.Wait(t, func() string { return fmt.Sprintf("%s to give %d and %s: %d %.500s", path, code, text, got, body) }, func() bool {
		got, body = probe(t, "tcp", address, "GET", path, "")
		return got == code && strings.Contains(body, text)
	})
}

// awaitOutage waits until the status names one range as unavailable for a reason.
func (e *elastic) awaitOutage(rangeID uint64, reason string) {
	e.t.Helper()
	var st *adminpb.ClusterStatusResponse
	testcluster.Wait(e.t, func() string { return fmt.Sprint(reason, " in ", st) }, func() bool {
		st, _ = e.admin().ClusterStatus(bounded(e.t), &adminpb.ClusterStatusRequest{})
		return st.GetQuorum() && st.UnavailableRanges == 1 && st.Problems[0].Reason == reason && slices.Equal(st.Problems[0].RangeIds, []uint64{rangeID})
	})
}

func TestLostRangeLeavesTheSurvivorsReady(t *testing.T) {
	t.Parallel()
	e, holders, others := startWithThreeReplicas(t)
	first := e.rangeOf("a").RangeId
	standalone := testcluster.StartProxy(t, testcluster.Options{Configure: quickElections}, e.PeerURL(slices.Index(e.Nodes, others[0])))
	survivors := append(others, holders[2])
	clients := []*clientv3.Client{standalone.Client()}
	for _, n := range survivors {
		clients = append(clients, n.Client())
	}
	for _, c := range clients {
		createdWatch(t.Context(), t, c, "a")
	}
	// The failover makes every reader wait for the range, because it is active.
	testcluster.Wait(t, func() string { return "the sequencer to move" }, func() bool {
		if leader := e.Leader(); leader != nil && leader != holders[0] {
			_, _ = leader.Client().MoveLeader(bounded(t), idOf(holders[0])) // it is repeated
		}
		return e.Leader() == holders[0]
	})
	must(t)(e.via.Put(bounded(t), "a", "v"))
	(&testcluster.Cluster{Nodes: holders[:2]}).Each((*testcluster.Node).Kill)

	e.awaitOutage(first, "nodes-down")
	wantHealthy := func() {
		t.Helper()
		addresses := []string{standalone.ClientAddr()}
		for _, n := range survivors {
			addresses = append(addresses, n.Inside().ClientAddr())
		}
		for i, address := range addresses {
			for _, path := range []string{"/readyz", "/health", "/livez"} {
				awaitPath(t, address, path, 200, "")
			}
			awaitHealth(bounded(t), t, clients[i])
			resp, err := healthpb.NewHealthClient(clients[i].ActiveConnection()).Check(bounded(t), &healthpb.HealthCheckRequest{})
			if resp.GetStatus() != healthpb.HealthCheckResponse_SERVING {
				t.Errorf("gRPC health of %s: %v, %v", address, resp, err)
			}
		}
	}
	// Readiness must outlast the moment at which the stall is detected.
	for _, n := range survivors {
		core := n.Inside().Core()
		testcluster.Wait(t, func() string { return "a stalled frontier" }, func() bool { return len(core.Frontier.Stalled(40)) > 0 })
	}
	wantHealthy()
	awaitPath(t, e.Leader().Inside().ClientAddr(), "/metrics", 200, fmt.Sprintf(`hawser_outage_range{range="%d",reason="nodes-down"} 1`, first))

	holders[2].Kill()
	holders[2].Restart()
	wantHealthy()
}

// The quorum needs a replica whose disk has stalled. Only its node is unready.
func TestReplicaThatAQuorumNeedsIsNotExcused(t *testing.T) {
	t.Parallel()
	gate := testcluster.NewGate()
	defer gate.Open()
	e, holders, others := startWithThreeReplicas(t)
	first := e.rangeOf("a").RangeId
	dead, slow := holders[0], holders[1]
	slow.Close()
	slow.SetFS(gate.FS(vfs.Default))
	slow.Restart()
	awaitHealth(bounded(t), t, slow.Client())
	gate.Shut()
	testcluster.Wait(t, func() string { return "a put" }, func() bool {
		_, err := e.via.Put(bounded(t), "a", "v")
		return err == nil
	})
	dead.Kill()
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	go func() { _, _ = e.via.Put(ctx, "a", "w") }() // it makes the other replica wait, too

	e.awaitOutage(first, "replica-behind")
	awaitPath(t, slow.Inside().ClientAddr(), "/readyz", 503, "")
	for _, n := range append(others, holders[2]) {
		awaitPath(t, n.Inside().ClientAddr(), "/readyz", 200, "")
	}
	if code, body := probe(t, "tcp", slow.Inside().ClientAddr(), "GET", "/readyz", ""); code != 503 {
		t.Errorf("the node that is behind: %d %s", code, body)
	}
	gate.Open()
	awaitPath(t, slow.Inside().ClientAddr(), "/readyz", 200, "")
}

func TestCorruptAlarmOfAMemberLeavesTheOthersReady(t *testing.T) {
	t.Parallel()
	c := testcluster.StartCluster(t, 2, testcluster.Options{})
	good, bad := c.Nodes[0], c.Nodes[1]
	raise := func(member uint64) {
		must(t)(pb.NewMaintenanceClient(good.Client().ActiveConnection()).Alarm(bounded(t),
			&pb.AlarmRequest{Action: pb.AlarmRequest_ACTIVATE, MemberID: member, Alarm: pb.AlarmType_CORRUPT}))
	}
	raise(idOf(bad))
	awaitPath(t, bad.Inside().ClientAddr(), "/readyz", 503, "CORRUPT")
	awaitPath(t, good.Inside().ClientAddr(), "/health", 503, "CORRUPT")
	awaitPath(t, good.Inside().ClientAddr(), "/readyz", 200, "")
	raise(0) // the replicas differ, and none is known to be right
	awaitPath(t, good.Inside().ClientAddr(), "/readyz", 503, "CORRUPT")
}
