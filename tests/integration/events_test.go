package integration

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/hawser-kv/hawser/cmd/config"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

// awaitEvents returns a server's events once each of the messages stands in exactly one.
func awaitEvents(t *testing.T, c *clientv3.Client, messages ...string) (resp *adminpb.ListEventsResponse) {
	t.Helper()
	var err error
	testcluster.Wait(t, func() string { return fmt.Sprintf("%q in %v, %v", messages, resp, err) }, func() bool {
		resp, err = adminpb.NewEventsClient(c.ActiveConnection()).ListEvents(t.Context(), &adminpb.ListEventsRequest{})
		return err == nil && !slices.ContainsFunc(messages, func(message string) bool {
			other := func(e *adminpb.ClusterEvent) bool { return !strings.Contains(e.Message, message) }
			return len(slices.DeleteFunc(slices.Clone(resp.Events), other)) != 1
		})
	})
	return resp
}

// awaitStartsAndStops waits until a server lists exactly these starts and stops, the oldest first, each as its kind and its server's name.
// Three starts in a row are those of members that started together, so they are sorted.
func awaitStartsAndStops(t *testing.T, c *clientv3.Client, want ...string) {
	t.Helper()
	var got []string
	var err error
	testcluster.Wait(t, func() string { return fmt.Sprintf("%q, not %q, %v", want, got, err) }, func() bool {
		var resp *adminpb.ListEventsResponse
		resp, err = adminpb.NewEventsClient(c.ActiveConnection()).ListEvents(t.Context(), &adminpb.ListEventsRequest{Kinds: []string{"start", "stop"}})
		got = nil
		for _, e := range slices.Backward(resp.GetEvents()) {
			got = append(got, e.Kind+" "+strings.Fields(e.Message)[0])
		}
		for i := 0; i+3 <= len(got); i++ {
			if !slices.ContainsFunc(got[i:i+3], func(e string) bool { return !strings.HasPrefix(e, "start n") }) {
				slices.Sort(got[i : i+3])
			}
		}
		return slices.Equal(got, want)
	})
}

func TestEventsHaveEveryStartAndCleanStop(t *testing.T) {
	t.Parallel()
	cluster := testcluster.StartCluster(t, 3, testcluster.Options{Configure: func(c *config.Config) { c.AcceptProxies = true }})
	n1, n2, n3 := cluster.Nodes[0], cluster.Nodes[1], cluster.Nodes[2]
	want := []string{"start n1", "start n2", "start n3"}
	for i := range 6 {
		n := cluster.Nodes[i%3]
		n.Close()
		n.Restart()
		want = append(want, fmt.Sprint("stop n", i%3+1), fmt.Sprint("start n", i%3+1))
	}
	awaitStartsAndStops(t, n1.Client(), want...)

	t.Log("a proxy has no log of its own, and that of a stopped member cannot be read")
	proxy := testcluster.StartProxy(t, testcluster.Options{}, cluster.PeerURL(0))
	want = append(want, "start Proxy")
	awaitStartsAndStops(t, n1.Client(), want...)
	if err := proxy.Close(t.Context()); err != nil {
		t.Fatal(err)
	}
	n3.Close()
	want = append(want, "stop Proxy", "stop n3")
	awaitStartsAndStops(t, n1.Client(), want...)

	t.Log("a kill is no clean stop and loses no event, and a stop without a quorum is clean")
	n2.Kill()
	n1.Close()
	cluster.Each((*testcluster.Node).Restart)
	want = append(want, "stop n1", "start n1", "start n2", "start n3")
	awaitStartsAndStops(t, n1.Client(), want...)
}

func TestEventsOutliveTheSequencerAndTheQuorum(t *testing.T) {
	t.Parallel()
	cluster := testcluster.StartCluster(t, 3, testcluster.Options{
		Configure: func(c *config.Config) { c.ElectionTimeout, c.AcceptProxies = time.Second, true },
	})
	first := cluster.Leader()
	c, firstID := statisticsOf(t, first), first.Inside().Core().NodeID
	testcluster.Wait(t, func() string { return "the planner" }, func() bool {
		_, err := c.admin.SetSettings(t.Context(), &adminpb.SetSettingsRequest{Settings: &adminpb.ClusterSettings{Planner: new(false)}})
		return err == nil
	})
	first.Split("m")
	c.check(pb.NewMaintenanceClient(c.ActiveConnection()).Alarm(t.Context(), &pb.AlarmRequest{Action: pb.AlarmRequest_ACTIVATE, MemberID: firstID, Alarm: pb.AlarmType_NOSPACE}))
	history := []string{"The setting planner is now off.", `was split off at "m".`, "The alarm NOSPACE of n"}
	awaitEvents(t, testcluster.StartProxy(t, testcluster.Options{}, cluster.PeerURL(0)).Client(), history...)

	others := slices.DeleteFunc(slices.Clone(cluster.Nodes), func(n *testcluster.Node) bool { return n == first })
	survivor, killed := others[0].Client(), time.Now()
	meta, term := others[0].Inside().Core().Frontend.Meta, first.Inside().Core().Frontend.Meta.Term()
	name := first.Inside().Core().Members.List().Get(firstID).Name
	first.Kill()
	testcluster.Wait(t, func() string { return "an election" }, func() bool { return meta.Term() > term && meta.Leader() != 0 && meta.Leader() != firstID })
	history = append(history, fmt.Sprintf("in term %d.", meta.Term()))
	awaitEvents(t, survivor, append(history, name+" stopped answering.")...)

	others[1].Kill()
	var resp *adminpb.ListEventsResponse
	testcluster.Wait(t, func() string { return fmt.Sprint("two members down in ", resp) }, func() bool {
		resp = awaitEvents(t, survivor, history...)
		return len(resp.Down) == 2
	})
	for _, down := range resp.Down {
		if at := time.UnixMilli(down.UnixMs); at.Before(killed.Add(-time.Second)) || at.After(time.Now().Add(time.Second)) {
			t.Errorf("the first kill was at %v: %v", killed, down)
		}
	}

	cluster.Each(func(n *testcluster.Node) {
		if n != others[0] {
			n.Restart()
		}
	})
	awaitEvents(t, first.Client(), append(history, name+" answers again.")...)
	for _, r := range []*adminpb.ListEventsRequest{{Limit: 1001}, {Kinds: []string{"splits"}}} {
		if _, err := adminpb.NewEventsClient(survivor.ActiveConnection()).ListEvents(t.Context(), r); status.Code(err) != codes.InvalidArgument {
			t.Errorf("%v: %v", r, err)
		}
	}
}
