package integration

import (
	"bytes"
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"github.com/hawser-kv/hawser/cmd/config"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/tests/support/deadline"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

// statisticsClient is a client of one node, with its admin service.
type statisticsClient struct {
	tb testing.TB
	*clientv3.Client
	admin adminpb.AdminClient
}

func statisticsOf(tb testing.TB, n *testcluster.Node) statisticsClient {
	c := n.Client()
	return statisticsClient{tb, c, adminpb.NewAdminClient(c.ActiveConnection())}
}

func (c statisticsClient) check(_ any, err error) {
	c.tb.Helper()
	if err != nil {
		c.tb.Fatal(err)
	}
}

// load writes the keys numbered from 0 to n-1, with values of zeros.
func (c statisticsClient) load(n, valueBytes int, key func(i int) string) {
	c.tb.Helper()
	value := string(make([]byte, valueBytes))
	for from := 0; from < n; from += 100 {
		var puts []clientv3.Op
		for i := from; i < min(from+100, n); i++ {
			puts = append(puts, clientv3.OpPut(key(i), value))
		}
		c.check(c.Txn(c.tb.Context()).Then(puts...).Commit())
	}
}

func (c statisticsClient) usage(r *adminpb.UsageRequest) *adminpb.UsageResponse {
	c.tb.Helper()
	resp, err := c.admin.Usage(c.tb.Context(), r)
	c.check(nil, err)
	return resp
}

func usageText(e *adminpb.UsageEntry) string {
	text := fmt.Sprintf("%s=%d", e.Prefix, e.Keys)
	for _, child := range e.Children {
		text += " " + usageText(child)
	}
	if e.OmittedKeys > 0 {
		text += fmt.Sprintf(" +%d", e.OmittedKeys)
	}
	return text
}

func TestRangesSplitByThemselves(t *testing.T) {
	t.Parallel()
	const maxBytes = 256 << 10
	cluster := testcluster.StartCluster(t, 3, testcluster.Options{})
	c := statisticsOf(t, cluster.Nodes[1])
	testcluster.Wait(t, func() string { return "the planner" }, func() bool {
		_, err := c.admin.SetSettings(t.Context(), &adminpb.SetSettingsRequest{Settings: &adminpb.ClusterSettings{RangeMaxBytes: new(uint64(maxBytes))}})
		return err == nil
	})
	c.load(800, 1100, func(i int) string { return fmt.Sprintf("/tenants/t%02d/object-%d", i%16, i) })
	var ranges []*adminpb.RangeInfo
	testcluster.Wait(t, func() string { return fmt.Sprint("small ranges, not ", ranges) }, func() bool {
		resp, err := c.admin.ListRanges(t.Context(), &adminpb.ListRangesRequest{})
		ranges = resp.GetRanges()
		return err == nil && !slices.ContainsFunc(ranges, func(r *adminpb.RangeInfo) bool { return r.LiveKeys*1100 > maxBytes })
	})
	if len(ranges) < 4 || len(ranges) > 6 {
		t.Errorf("%d ranges: %v", len(ranges), ranges)
	}
	for _, r := range ranges[1:] {
		if !r.Desc.AutomaticStart || !bytes.HasSuffix(r.Desc.Start, []byte("/")) {
			t.Errorf("range %v", r.Desc)
		}
	}
}

func TestUsageAndTopOverNodesWithDifferentRanges(t *testing.T) {
	t.Parallel()
	cluster := testcluster.StartCluster(t, 3, testcluster.Options{
		Splits: []string{"/b/2", "/c/"}, Configure: func(c *config.Config) { c.Replicas = 1 },
	})
	c := statisticsOf(t, cluster.Nodes[0])
	testcluster.Wait(t, func() string { return "the planner" }, func() bool {
		_, err := c.admin.SetSettings(t.Context(), &adminpb.SetSettingsRequest{Settings: &adminpb.ClusterSettings{Planner: new(false)}})
		return err == nil
	})
	var err error
	for i, key := range []string{"/a/", "/b/2", "/c/"} {
		to := cluster.Nodes[i].Inside().Core().NodeID
		testcluster.Wait(t, func() string { return fmt.Sprintf("the move of %s: %v", key, err) }, func() bool {
			d := cluster.Nodes[0].Inside().Core().Router.Directory().Lookup([]byte(key))
			if len(d.Replicas) == 1 && d.Replicas[0].NodeId != to {
				_, err = c.admin.MoveRange(t.Context(), &adminpb.MoveRangeRequest{RangeId: d.RangeId, FromNodeId: d.Replicas[0].NodeId, ToNodeId: to})
			}
			return len(d.Replicas) == 1 && d.Replicas[0].NodeId == to
		})
	}

	events := statisticsOf(t, cluster.Nodes[1]).Watch(t.Context(), "/a/", clientv3.WithPrefix(), clientv3.WithCreatedNotify())
	deadline.Receive(t, events)
	c.load(3, 100_000, func(i int) string { return fmt.Sprint("/a/big/", i) })
	deadline.Receive(t, events)
	c.load(400, 10, func(i int) string { return fmt.Sprintf("/b/%d/%d", i%4, i) })
	c.load(300, 10, func(i int) string { return fmt.Sprintf("/c/%03d", i) })
	c.check(c.Put(t.Context(), "top", "secret"))
	c.check(c.Delete(t.Context(), "/c/000"))
	const want = "=703 /a/=3 /a/big/=3 /b/=400 /b/0/=100 /b/1/=100 /b/2/=100 /b/3/=100 /c/=299 /c/001=1 /c/002=1 /c/003=1 /c/004=1 +295 top=1"
	for _, n := range cluster.Nodes {
		resp := statisticsOf(t, n).usage(&adminpb.UsageRequest{Depth: 2, Limit: 4})
		if got := usageText(resp.Root); got != want || resp.Revision == 0 || len(resp.Servers) != 3 {
			t.Fatalf("usage is %s, want %s: %v", got, want, resp)
		}
		if a, b := resp.Root.Children[0].Bytes, resp.Root.Children[1].Bytes; a < 300_000 || a > 301_000 || b < 8000 || b > 20_000 {
			t.Errorf("/a/ has %d bytes, /b/ %d", a, b)
		}
	}
	if _, err := c.admin.Usage(t.Context(), &adminpb.UsageRequest{Depth: 1000}); status.Code(err) != codes.InvalidArgument {
		t.Errorf("depth 1000: %v", err)
	}

	standalone := testcluster.StartProxy(t, testcluster.Options{}, cluster.PeerURL(0)).Client()
	reader := statisticsClient{t, standalone, adminpb.NewAdminClient(standalone.ActiveConnection())}
	if got := usageText(reader.usage(&adminpb.UsageRequest{Depth: 2, Limit: 4}).Root); got != want {
		t.Errorf("usage through a proxy is %s, want %s", got, want)
	}
	for range 20 {
		reader.check(reader.Get(t.Context(), "top"))
	}
	var top *adminpb.TopResponse
	testcluster.Wait(t, func() string { return fmt.Sprint("the proxy's reads in ", top) }, func() bool {
		top, err = c.admin.Top(t.Context(), &adminpb.TopRequest{Depth: 1, WindowSeconds: 60})
		return err == nil && top.Total.Reads > 0
	})
	if !slices.ContainsFunc(top.Prefixes, func(e *adminpb.TopEntry) bool { return string(e.Key) == "/b/" }) || string(top.Keys[0].Key) != "top" || top.Total.WatchBytes == 0 ||
		top.Clients[0].Address != "127.0.0.1" || strings.Contains(top.String(), "secret") {
		t.Errorf("top: %v", top)
	}
	heat, err := c.admin.HeatMap(t.Context(), &adminpb.HeatMapRequest{MaxRows: 4})
	if c.check(nil, err); fmt.Sprintf("%s", heat.RowStarts) != "[ /b/ /c/ top]" || len(heat.Columns) != 60 {
		t.Errorf("heat map of %d columns, rows %q", len(heat.Columns), heat.RowStarts)
	}

	// Without the third node its range is missing. Without the second there is no quorum either.
	for i, want := range []string{"=403 /a/=3 /b/=400", "=203 /a/=3 /b/=200"} {
		cluster.Nodes[2-i].Kill()
		resp := c.usage(&adminpb.UsageRequest{Depth: 1})
		if got := usageText(resp.Root); got != want || len(resp.MissingRanges) != i+1 {
			t.Errorf("usage is %s, want %s: %v", got, want, resp)
		}
		top, err = c.admin.Top(t.Context(), &adminpb.TopRequest{WindowSeconds: 60})
		c.check(nil, err)
		if alive := slices.DeleteFunc(top.Servers, func(s *adminpb.ServerAnswer) bool { return s.Error != "" || s.Proxy }); len(alive) != 2-i || top.Total.Writes == 0 {
			t.Errorf("top: %v", top)
		}
	}
	cluster.Nodes[0].Kill()
}

func TestUsageListsLargeChildrenBeyondTheLimit(t *testing.T) {
	t.Parallel()
	c := statisticsOf(t, testcluster.Start(t, testcluster.Options{}))
	c.load(500, 0, func(i int) string { return fmt.Sprintf("/ns/%03d/key", i) })
	c.load(900, 10_000, func(i int) string { return fmt.Sprint("/ns/zoo/", i) })
	var got string
	testcluster.Wait(t, func() string { return "the large child in " + got }, func() bool {
		got = usageText(c.usage(&adminpb.UsageRequest{Prefix: []byte("/ns/"), Depth: 1, Limit: 1}).Root)
		return got == "/ns/=1400 /ns/000/=1 /ns/zoo/=900 +499"
	})
}

// None of these children fills a bucket of the sizes.
func TestUsageListsTheLargestOfSmallChildren(t *testing.T) {
	t.Parallel()
	c := statisticsOf(t, testcluster.Start(t, testcluster.Options{Splits: []string{"/ns/m"}}))
	c.load(3000, 0, func(i int) string { return fmt.Sprintf("/ns/%04d/key", i) })
	c.load(50, 10_000, func(i int) string { return fmt.Sprint("/ns/zoo/", i) })
	c.load(1, 300_000, func(int) string { return "/ns/2500-key" })
	c.load(1, 400_000, func(int) string { return "/ns/deleted" })
	c.check(c.Delete(t.Context(), "/ns/deleted"))
	const want = "/ns/=3051 /ns/0000/=1 /ns/0001/=1 /ns/2500-key=1 /ns/zoo/=50 +2998"
	if got := usageText(c.usage(&adminpb.UsageRequest{Prefix: []byte("/ns/"), Depth: 1, Limit: 2}).Root); got != want {
		t.Errorf("usage is %s, want %s", got, want)
	}
}

func TestUsageListsOverlongNamesByTheirBeginning(t *testing.T) {
	t.Parallel()
	c := statisticsOf(t, testcluster.Start(t, testcluster.Options{}))
	long := strings.Repeat("x", 14_000)
	for _, key := range []string{"a", "b" + long + "/1", "b" + long + "/2", "b" + long + "y", "c" + long, "d" + long[:1019]} {
		c.check(c.Put(t.Context(), "/ns/"+key, ""))
	}
	c.load(1, 300_000, func(int) string { return "/ns/z" + long })
	list := func(r *adminpb.UsageRequest) (got []string, next []byte) {
		r.Prefix, r.Depth = []byte("/ns/"), 3
		root := c.usage(r).Root
		for _, e := range root.Children {
			got = append(got, fmt.Sprintf("%.5s %d bytes, %d keys, %d children, key %t, truncated %t", e.Prefix, len(e.Prefix), e.Keys, len(e.Children), e.IsKey, e.Truncated))
		}
		return got, root.Next
	}
	want := []string{
		"/ns/a 5 bytes, 1 keys, 0 children, key true, truncated false",
		"/ns/b 1025 bytes, 3 keys, 0 children, key false, truncated true",
		"/ns/c 1025 bytes, 1 keys, 0 children, key false, truncated true",
		"/ns/d 1024 bytes, 1 keys, 0 children, key true, truncated false",
		"/ns/z 1025 bytes, 1 keys, 0 children, key false, truncated true",
	}
	if got, _ := list(&adminpb.UsageRequest{}); !slices.Equal(got, want) {
		t.Errorf("listed %q, want %q", got, want)
	}
	// A page of one child also has the largest, and the next page begins at a truncated name.
	first, next := list(&adminpb.UsageRequest{Limit: 1})
	rest, _ := list(&adminpb.UsageRequest{From: next})
	if !slices.Equal(first, []string{want[0], want[4]}) || !slices.Equal(rest, want[1:]) {
		t.Errorf("the pages are %q and %q", first, rest)
	}
}

func TestUsagePagesReachEveryChild(t *testing.T) {
	t.Parallel()
	c := statisticsOf(t, testcluster.Start(t, testcluster.Options{Splits: []string{"/ns/00500/b", "/ns/24000"}}))
	// More keys are deleted in a row than one request steps over.
	const children, firstDeleted, deleted = 25_000, 1000, 21_000
	name := func(i int) string {
		if i < firstDeleted && i%2 == 0 {
			return fmt.Sprintf("/ns/%05d/", i)
		}
		return fmt.Sprintf("/ns/%05d", i)
	}
	c.load(children, 0, name)
	c.check(c.Put(t.Context(), "/ns/00500/c", ""))
	c.check(c.Delete(t.Context(), name(firstDeleted), clientv3.WithRange(name(firstDeleted+deleted))))
	seen := map[string]int64{}
	r := &adminpb.UsageRequest{Prefix: []byte("/ns/"), Depth: 1, Limit: 1500}
	for more := true; more; more = len(r.From) > 0 {
		root := c.usage(r).Root
		for _, child := range root.Children {
			seen[string(child.Prefix)] = child.Keys
		}
		if len(root.Next) > 0 && bytes.Compare(root.Next, r.From) <= 0 {
			t.Fatalf("the page from %q continues at %q", r.From, root.Next)
		}
		r.From = root.Next
	}
	if len(seen) != children-deleted || seen["/ns/00500/"] != 2 {
		t.Errorf("the pages have %d children, not %d, and %d keys in the one that a range divides", len(seen), children-deleted, seen["/ns/00500/"])
	}
	if _, err := c.admin.Usage(t.Context(), &adminpb.UsageRequest{Prefix: []byte("/ns/"), From: []byte("/other")}); status.Code(err) != codes.InvalidArgument {
		t.Errorf("a start outside the prefix: %v", err)
	}
}

func TestStatisticsAreForRoot(t *testing.T) {
	t.Parallel()
	c := statisticsOf(t, testcluster.Start(t, testcluster.Options{Configure: func(c *config.Config) { c.BcryptCost = 4 }}))
	ctx := t.Context()
	for _, user := range []string{"root", "alice"} {
		c.check(c.UserAdd(ctx, user, "password"))
		c.check(c.RoleAdd(ctx, user))
		c.check(c.UserGrantRole(ctx, user, user))
	}
	c.check(c.RoleGrantPermission(ctx, "alice", "a", "", clientv3.PermissionType(clientv3.PermReadWrite)))
	c.check(c.AuthEnable(ctx))
	as := func(user string) context.Context {
		resp, err := c.Authenticate(ctx, user, "password")
		c.check(nil, err)
		return metadata.AppendToOutgoingContext(ctx, rpctypes.TokenFieldNameGRPC, resp.Token)
	}
	alice := as("alice")
	events := c.Watch(alice, "a", clientv3.WithCreatedNotify())
	deadline.Receive(t, events)
	c.check(c.Put(alice, "a", ""))
	deadline.Receive(t, events)
	for _, ctx := range []context.Context{ctx, alice} {
		_, usage := c.admin.Usage(ctx, &adminpb.UsageRequest{})
		_, top := c.admin.Top(ctx, &adminpb.TopRequest{})
		_, heat := c.admin.HeatMap(ctx, &adminpb.HeatMapRequest{})
		_, events := adminpb.NewEventsClient(c.ActiveConnection()).ListEvents(ctx, &adminpb.ListEventsRequest{})
		if usage == nil || top == nil || heat == nil || events == nil {
			t.Errorf("allowed: %v, %v, %v, %v", usage, top, heat, events)
		}
	}
	top, err := c.admin.Top(as("root"), &adminpb.TopRequest{WindowSeconds: 60})
	if c.check(nil, err); len(top.Clients) != 1 || top.Clients[0].User != "alice" || top.Clients[0].Traffic.WatchEvents == 0 {
		t.Errorf("clients: %v", top.Clients)
	}
}

// BenchmarkUsage loads five million keys, a million of them under one prefix. first-ms is the
// first call, before the counts have cached anything.
func BenchmarkUsage(b *testing.B) {
	c := statisticsOf(b, testcluster.Start(b, testcluster.Options{}))
	c.load(4_000_000, 100, func(i int) string {
		return fmt.Sprintf("/registry/kind-%02d/namespace-%03d/object-%d", i/200_000, i/400%500, i)
	})
	c.load(1_000_000, 100, func(i int) string { return fmt.Sprintf("/wide/%07d/object", i) })
	for _, r := range []*adminpb.UsageRequest{{Depth: 1}, {Prefix: []byte("/wide/"), Depth: 1}, {Depth: 2}, {Depth: 3}, {Depth: 4}} {
		began := time.Now()
		if root := c.usage(r).Root; root.Keys != 5_000_000 && root.Keys != 1_000_000 {
			b.Fatalf("%d keys", root.Keys)
		}
		first := time.Since(began)
		b.Run(fmt.Sprintf("prefix=%s,depth=%d", bytes.Trim(r.Prefix, "/"), r.Depth), func(b *testing.B) {
			for b.Loop() {
				c.usage(r)
			}
			b.ReportMetric(float64(first.Milliseconds()), "first-ms")
		})
	}
}
