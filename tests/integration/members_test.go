package integration

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc"

	"github.com/hawser-kv/hawser/placement/membership"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/tests/support/deadline"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

// TestAllNodesTellTheSameMembers: whoever is asked, the list and its order are the same
// (etcd/M4, etcd/M5, etcd/M7), and so are leader and term (etcd/MA2). A client that takes its
// endpoints from there reaches every node.
func TestAllNodesTellTheSameMembers(t *testing.T) {
	t.Parallel()
	c := testcluster.StartCluster(t, 3, testcluster.Options{})
	var addresses []string
	for _, n := range c.Nodes {
		addresses = append(addresses, "http://"+n.Inside().ClientAddr())
	}
	client, err := clientv3.New(clientv3.Config{Endpoints: addresses[:1], Logger: zap.NewNop(),
		DialOptions: deadline.DialOptions(t)})
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	if err := client.Sync(t.Context()); err != nil {
		t.Fatal(err)
	}
	if got := slices.Sorted(slices.Values(client.Endpoints())); !slices.Equal(got, slices.Sorted(slices.Values(addresses))) {
		t.Errorf("the client's endpoints are %q, the nodes listen on %q", got, addresses)
	}

	lists := make([]string, len(c.Nodes))
	for i, n := range c.Nodes {
		list, err := n.Client().MemberList(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		if !slices.IsSortedFunc(list.Members, func(a, b *pb.Member) int { return cmp.Compare(a.ID, b.ID) }) {
			t.Errorf("node %d: not by id: %v", i+1, list.Members)
		}
		at := slices.IndexFunc(list.Members, func(m *pb.Member) bool { return m.ID == n.Inside().Core().NodeID })
		if at < 0 || list.Members[at].Name != fmt.Sprintf("n%d", i+1) || !slices.Equal(list.Members[at].ClientURLs, addresses[i:i+1]) {
			t.Errorf("node %d is not in %v", i+1, list.Members)
		}
		lists[i] = fmt.Sprint(list.Members)
	}
	if lists[0] != lists[1] || lists[0] != lists[2] {
		t.Errorf("the nodes tell different members:\n%s\n%s\n%s", lists[0], lists[1], lists[2])
	}

	leadership := func() (all []string) {
		for _, address := range client.Endpoints() {
			s, err := client.Status(t.Context(), address)
			if err != nil {
				t.Fatal(err)
			}
			if s.RaftIndex == 0 || s.RaftAppliedIndex == 0 || s.IsLearner {
				t.Errorf("%s: %v", address, s)
			}
			all = append(all, fmt.Sprintf("%x in term %d", s.Leader, s.RaftTerm))
		}
		return all
	}
	testcluster.Wait(t, func() string { return fmt.Sprintf("one leader of all, there are %q", leadership()) }, func() bool {
		all := leadership()
		return len(slices.Compact(all)) == 1 && all[0][0] != '0'
	})
}

// TestNodeThatLostItsDiskDoesNotTakePart: it would vote again where it has voted, and lack
// what it has acknowledged (etcd/M8). So it is no majority with a node that is left alone.
func TestNodeThatLostItsDiskDoesNotTakePart(t *testing.T) {
	if testing.Short() {
		t.Skip("a long run")
	}
	t.Parallel()
	c := testcluster.StartCluster(t, 3, testcluster.Options{})
	alone, lost := c.Nodes[0].Inside().Core(), c.Nodes[1]
	id := lost.Inside().Core().NodeID
	// The leader dies last, so that the other two hold no election in between.
	first, second := c.Nodes[2], lost
	if c.Leader() == first {
		first, second = second, first
	}
	first.Kill()
	second.Kill()
	lost.Lose()
	testcluster.Wait(t, func() string { return "the end of the majority" }, func() bool { return alone.Meta.Leader() == 0 })
	term := alone.Meta.Term()
	for range 2 { // the directory that the first start made changes nothing
		var refused membership.BootstrappedError
		if err := lost.TryRestart(); !errors.As(err, &refused) || refused.NodeID != id {
			t.Fatalf("the start ended with %v", err)
		}
	}
	if now := alone.Meta.Term(); now != term || alone.Meta.Leader() != 0 {
		t.Errorf("it has voted: the term was %d and is %d, the leader is %x", term, now, alone.Meta.Leader())
	}
	c.Nodes[2].Restart()
	if _, err := c.Nodes[2].Client().Put(t.Context(), "a", "1"); err != nil {
		t.Error(err)
	}
}

// TestOldDataStaysOutOfAClusterMadeAnew: two of three nodes lose their data while the third is
// away, and make a new cluster, as in etcd. The third has the only copy of what was written. It
// says so and ends, and its data are as they were.
func TestOldDataStaysOutOfAClusterMadeAnew(t *testing.T) {
	if testing.Short() {
		t.Skip("make test-long runs it")
	}
	c := testcluster.StartCluster(t, 3, testcluster.Options{})
	if _, err := c.Nodes[0].Client().Put(t.Context(), "old", "1"); err != nil {
		t.Fatal(err)
	}
	c.Each(func(n *testcluster.Node) { n.Close() })
	losers, third := c.Nodes[:2], c.Nodes[2]
	move := func(from, to string) {
		t.Helper()
		for _, n := range losers {
			if err := os.Rename(n.Dir()+from, n.Dir()+to); err != nil {
				t.Fatal(err)
			}
		}
	}
	start := func(nodes []*testcluster.Node) {
		t.Helper()
		(&testcluster.Cluster{Nodes: nodes}).Each(func(n *testcluster.Node) { n.Restart() })
		if t.Failed() {
			t.FailNow()
		}
	}
	move("", ".old")
	start(losers)
	// More than the old cluster had: its logs are the shorter ones.
	for range 50 {
		if _, err := losers[0].Client().Put(t.Context(), "new", "1"); err != nil {
			t.Fatal(err)
		}
	}
	for range 2 { // nothing comes of trying again
		var anew membership.MadeAnewError
		if err := third.TryRestart(); !errors.As(err, &anew) || anew.NodeID == 0 {
			t.Fatalf("the start ended with %v", err)
		}
	}
	for _, n := range losers {
		n.Close()
	}
	move("", ".new")
	move(".old", "")
	start(c.Nodes)
	for i, n := range c.Nodes {
		got, err := n.Client().Get(t.Context(), "", clientv3.WithPrefix())
		if err != nil || len(got.Kvs) != 1 || string(got.Kvs[0].Key) != "old" {
			t.Errorf("node %d has %v, %v", i+1, got, err)
		}
	}

	// Who gives the old data up is a member of the new cluster.
	c.Each(func(n *testcluster.Node) { n.Close() })
	move("", ".old")
	move(".new", "")
	third.Lose()
	start(c.Nodes)
	if got, err := third.Client().Get(t.Context(), "new"); err != nil || len(got.Kvs) != 1 {
		t.Errorf("the emptied node has %v, %v", got, err)
	}
}

// TestNodeOutOfReachLeavesAClusterMadeAnew: it runs all the time, but those that lost their data
// cannot ask it.
func TestNodeOutOfReachLeavesAClusterMadeAnew(t *testing.T) {
	t.Parallel()
	c := testcluster.StartCluster(t, 3, testcluster.Options{})
	losers, third := &testcluster.Cluster{Nodes: c.Nodes[:2]}, c.Nodes[2].Inside()
	// It compares its peers with its own replica of the meta group, which may lag behind their start.
	testcluster.Wait(t, func() string { return "the third node's record of the others" }, func() bool {
		recorded := third.Core().Placement.Members()
		return !slices.ContainsFunc(losers.Nodes, func(n *testcluster.Node) bool {
			return len(recorded.Get(n.Inside().Core().NodeID).GetIncarnation()) == 0
		})
	})
	list, err := c.Nodes[2].Client().MemberList(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	at := slices.IndexFunc(list.Members, func(m *pb.Member) bool { return m.ID == third.Core().NodeID })
	socket := strings.TrimPrefix(list.Members[at].PeerURLs[0], "unix://")
	if err := os.Rename(socket, socket+".away"); err != nil {
		t.Fatal(err)
	}
	losers.Each(func(n *testcluster.Node) { n.Kill(); n.Lose() })
	losers.Each(func(n *testcluster.Node) { n.Restart() })
	var anew membership.MadeAnewError
	select {
	case err := <-third.Err():
		if !errors.As(err, &anew) {
			t.Errorf("it ended with %v", err)
		}
	case <-time.After(time.Minute):
		t.Error("it takes part in a cluster that was made without it")
	}
	if err := third.Kill(); !errors.As(err, &anew) {
		t.Errorf("its end says %v", err)
	}
	for _, n := range losers.Nodes {
		if _, err := n.Client().Put(t.Context(), "new", "1"); err != nil {
			t.Error(err)
		}
	}
}

// TestOneNodeWithDataRefusesAllThatLostIt: two that start empty do not make a new cluster of
// each other's word while the third, which knows them, can be asked.
func TestOneNodeWithDataRefusesAllThatLostIt(t *testing.T) {
	t.Parallel()
	c := testcluster.StartCluster(t, 3, testcluster.Options{})
	losers := &testcluster.Cluster{Nodes: c.Nodes[:2]}
	losers.Each(func(n *testcluster.Node) { n.Kill(); n.Lose() })
	losers.Each(func(n *testcluster.Node) {
		var refused membership.BootstrappedError
		if err := n.TryRestart(); !errors.As(err, &refused) {
			t.Errorf("the start ended with %v", err)
		}
	})
}

// TestNodeListSaysWhoAnswers, and who leads what, whichever node is asked.
func TestNodeListSaysWhoAnswers(t *testing.T) {
	t.Parallel()
	c := testcluster.StartCluster(t, 3, testcluster.Options{Splits: []string{"m"}})
	for _, k := range []string{"a", "z"} { // a range that sleeps has no leader
		if _, err := c.Nodes[0].Client().Put(t.Context(), k, "1"); err != nil {
			t.Fatal(err)
		}
	}
	admin := adminpb.NewAdminClient(c.Nodes[1].Client().ActiveConnection())
	var nodes *adminpb.ListNodesResponse
	list := func() (alive []string) {
		var err error
		if nodes, err = admin.ListNodes(t.Context(), &adminpb.ListNodesRequest{}, grpc.WaitForReady(true)); err != nil {
			t.Fatal(err)
		}
		for _, n := range nodes.Nodes {
			if n.Replicas != 2 || n.Alive != (n.DiskUsed > 0) || n.Version == "" {
				t.Errorf("node %v", n)
			}
			if n.Alive {
				alive = append(alive, n.Name)
			}
		}
		return slices.Sorted(slices.Values(alive))
	}
	testcluster.Wait(t, func() string { return "an answer of all nodes" }, func() bool { return len(list()) == 3 })
	testcluster.Wait(t, func() string { return "leaders of both ranges" }, func() bool {
		ranges, err := admin.ListRanges(t.Context(), &adminpb.ListRangesRequest{})
		if err != nil {
			t.Fatal(err)
		}
		return len(ranges.Ranges) == 2 && ranges.Ranges[0].LeaderNodeId != 0 && ranges.Ranges[1].LeaderNodeId != 0
	})
	c.Nodes[0].Kill()
	c.Nodes[2].Kill()
	// Without a majority, too.
	testcluster.Wait(t, func() string { return fmt.Sprintf("the end of two nodes, alive are %q", list()) }, func() bool { return slices.Equal(list(), []string{"n2"}) })
}
