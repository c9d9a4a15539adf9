package integration

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/cmd/config"
	"github.com/hawser-kv/hawser/internal/capacity"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proto/electionpb"
	"github.com/hawser-kv/hawser/proto/lockpb"
	"github.com/hawser-kv/hawser/tests/support/deadline"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

// outcome checks the errors of calls: o.of(f()).is(want).
type outcome struct {
	t   *testing.T
	err error
}

func (o outcome) of(_ any, err error) outcome { return outcome{o.t, err} }

// is compares messages, because Lock and Election pass an error on as text.
func (o outcome) is(want error) {
	o.t.Helper()
	if (o.err == nil) != (want == nil) || want != nil && !strings.Contains(o.err.Error(), want.Error()) {
		o.t.Fatalf("got %v, want %v", o.err, want)
	}
}

func quotasOf(c *clientv3.Client) adminpb.QuotasClient {
	return adminpb.NewQuotasClient(c.ActiveConnection())
}

// exchangeHTTP posts a body, or without one gets the page.
func exchangeHTTP(t *testing.T, url, body string) string {
	t.Helper()
	method := http.MethodPost
	if body == "" {
		method = http.MethodGet
	}
	request, err := http.NewRequestWithContext(t.Context(), method, url, strings.NewReader(body))
	outcome{t, err}.is(nil)
	response, err := http.DefaultClient.Do(request)
	outcome{t, err}.is(nil)
	defer response.Body.Close()
	text, err := io.ReadAll(response.Body)
	outcome{t, err}.is(nil)
	return string(text)
}

// The writes enter at a proxy, and the prefix spans two ranges that not every node has.
func TestFullPrefixRejectsOnlyItsOwnPuts(t *testing.T) {
	t.Parallel()
	cluster := testcluster.StartCluster(t, 3, testcluster.Options{Splits: []string{"/a/5"}, Configure: func(c *config.Config) { c.Replicas = 1 }})
	proxy := testcluster.StartProxy(t, testcluster.Options{}, cluster.PeerURL(0))
	ctx, c, o := t.Context(), proxy.Client(), outcome{t: t}
	admin := quotasOf(c)
	o.of(c.Put(ctx, "/a/0", "old")).is(nil)
	o.of(admin.SetQuota(ctx, &adminpb.SetQuotaRequest{Prefix: []byte("/a/"), Keys: proto.Int64(10)})).is(nil)
	o.of(admin.SetQuota(ctx, &adminpb.SetQuotaRequest{Prefix: []byte("/b\xff\n"), Bytes: proto.Int64(16 << 10)})).is(nil)
	for i := 1; i < 10; i++ {
		o.of(c.Put(ctx, fmt.Sprint("/a/", i), "v")).is(nil)
	}
	o.of(c.Put(ctx, "/a/x", "v")).is(rpctypes.ErrNoSpace)
	o.of(c.Txn(ctx).Then(clientv3.OpPut("/other", "v"), clientv3.OpTxn(nil, []clientv3.Op{clientv3.OpPut("/a/x", "v")}, nil)).Commit()).is(rpctypes.ErrNoSpace)
	o.of(c.Txn(ctx).If(clientv3.Compare(clientv3.Version("/a/1"), ">", 0)).Then(clientv3.OpPut("/a/1", "update")).Commit()).is(nil)
	o.of(c.Put(ctx, "/a/1", "overwrite")).is(nil)
	lease, err := c.Grant(ctx, 600)
	o.of(nil, err).is(nil)
	o.of(lockpb.NewLockClient(c.ActiveConnection()).Lock(ctx, &lockpb.LockRequest{Name: []byte("/a/lock"), Lease: int64(lease.ID)})).is(rpctypes.ErrNoSpace)
	o.of(electionpb.NewElectionClient(c.ActiveConnection()).Campaign(ctx, &electionpb.CampaignRequest{Name: []byte("/a/e"), Lease: int64(lease.ID)})).is(rpctypes.ErrNoSpace)
	if text := exchangeHTTP(t, "http://"+proxy.ClientAddr()+"/v3/kv/put", `{"key": "L2EveA=="}`); !strings.Contains(text, "database space exceeded") {
		t.Errorf("the gateway answers %s", text)
	}
	if other, err := c.Get(ctx, "/other"); err != nil || other.Count != 0 {
		t.Errorf("a rejected transaction wrote %v (%v)", other, err)
	}
	o.of(c.Put(ctx, "/a0", "v")).is(nil)
	if alarms, err := c.AlarmList(ctx); err != nil || len(alarms.Alarms) > 0 {
		t.Errorf("alarms: %v, %v", alarms, err)
	}
	o.of(cluster.Nodes[2].Client().Delete(ctx, "/a/9")).is(nil)
	o.of(c.Put(ctx, "/a/x", "v")).is(nil)

	// History does not count, and compression does not help.
	for _, size := range []int{6000, 16000, 16000, 16379, 16000, 6000} {
		o.of(c.Put(ctx, "/b\xff\nk", strings.Repeat("x", size))).is(nil)
	}
	o.of(c.Put(ctx, "/b\xff\nk", strings.Repeat("x", 16380))).is(rpctypes.ErrNoSpace)
	o.of(c.Put(ctx, "/b\xff\nl", strings.Repeat("x", 11000))).is(rpctypes.ErrNoSpace)
	usage, err := adminpb.NewAdminClient(c.ActiveConnection()).Usage(ctx, &adminpb.UsageRequest{Prefix: []byte("/b")})
	if err != nil || len(usage.Quotas) != 1 || usage.Quotas[0].UsedBytes != 6005 || usage.Quotas[0].UsedKeys != 1 {
		t.Errorf("usage: %v, %v", usage, err)
	}

	cluster.Each(func(n *testcluster.Node) { n.Kill() })
	cluster.Each(func(n *testcluster.Node) { n.Restart() })
	for _, n := range cluster.Nodes {
		o.of(n.Client().Put(ctx, "/a/y", "v")).is(rpctypes.ErrNoSpace)
	}
	var metrics string
	testcluster.Wait(t, func() string { return "the metrics of quotas in " + metrics }, func() bool {
		metrics = ""
		for _, n := range cluster.Nodes {
			metrics += exchangeHTTP(t, "http://"+n.Inside().ClientAddr()+"/metrics", "")
		}
		return strings.Contains(metrics, `hawser_prefix_quota_used{prefix="quota-2",resource="bytes"} 6005`) &&
			strings.Contains(metrics, `hawser_prefix_quota_limit{prefix="quota-1",resource="keys"} 10`) &&
			strings.Count(metrics, `hawser_prefix_quota_rejected_total{prefix="quota-1"} 1`) == 3
	})
	c = cluster.Nodes[1].Client()
	o.of(quotasOf(c).SetQuota(ctx, &adminpb.SetQuotaRequest{Prefix: []byte("/a/"), Keys: proto.Int64(0)})).is(nil)
	o.of(c.Put(ctx, "/a/y", "v")).is(nil)
	cluster.Each(func(n *testcluster.Node) { n.Kill() })
}

// Without a quorum nothing is measured. Each transaction adds little to its prefix, but is large.
func TestPutsThatWaitForAMeasurementShareTheMemoryBudget(t *testing.T) {
	t.Parallel()
	const requests = 32
	cluster := testcluster.StartCluster(t, 3, testcluster.Options{Configure: func(c *config.Config) { c.MemoryLimitBytes = capacity.MinMemoryLimit }})
	defer cluster.Nodes[0].Kill()
	c, o := cluster.Nodes[0].Client(), outcome{t: t}
	for _, prefix := range []string{"/0/", "/1/"} {
		o.of(quotasOf(c).SetQuota(t.Context(), &adminpb.SetQuotaRequest{Prefix: []byte(prefix), Bytes: proto.Int64(1)})).is(nil)
		o.of(c.Put(t.Context(), prefix, "v")).is(rpctypes.ErrNoSpace)
	}
	cluster.Nodes[1].Kill()
	cluster.Nodes[2].Kill()
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	large, results := clientv3.OpPut("/other", strings.Repeat("x", 1<<20)), make(chan error, requests)
	for i := range requests {
		go func() {
			_, err := c.Txn(ctx).Then(clientv3.OpPut(fmt.Sprintf("/%d/", i%2), "v"), large).Commit()
			results <- err
		}()
	}
	testcluster.Wait(t, func() string { return "a rejected transaction" }, func() bool {
		return len(results) > 0 && errors.Is(<-results, rpctypes.ErrTooManyRequests)
	})
	cancel()
	testcluster.Wait(t, func() string { return "the release of their memory" }, func() bool {
		return strings.Contains(exchangeHTTP(t, "http://"+cluster.Nodes[0].Inside().ClientAddr()+"/metrics", ""), "hawser_admission_held_bytes 0\n")
	})
}

func TestUserLimits(t *testing.T) {
	t.Parallel()
	cluster := testcluster.StartCluster(t, 3, testcluster.Options{Configure: func(c *config.Config) { c.BcryptCost = 4 }})
	ctx, o := t.Context(), outcome{t: t}
	login := func(node int, user string) *clientv3.Client {
		c, err := clientv3.New(clientv3.Config{
			Endpoints: []string{cluster.Nodes[node].Inside().ClientAddr()}, Username: user, Password: user, Logger: zap.NewNop(), DialOptions: deadline.DialOptions(t),
		})
		o.of(nil, err).is(nil)
		t.Cleanup(func() { _ = c.Close() })
		return c
	}
	root := login(0, "")
	addUser := func(name, role string) {
		o.of(root.UserAdd(ctx, name, name)).is(nil)
		o.of(root.UserGrantRole(ctx, name, role)).is(nil)
	}
	o.of(root.RoleAdd(ctx, "tenant")).is(nil)
	o.of(root.RoleGrantPermission(ctx, "tenant", "k", "l", clientv3.PermissionType(clientv3.PermReadWrite))).is(nil)
	addUser("root", "root")
	addUser("alice", "tenant")
	o.of(root.AuthEnable(ctx)).is(nil)
	root = login(0, "root")
	alice := login(0, "alice")
	limit := func(l *adminpb.Limit) {
		t.Helper()
		l.User = "alice"
		o.of(quotasOf(root).SetLimit(ctx, &adminpb.SetLimitRequest{Limit: l})).is(nil)
	}
	o.of(quotasOf(alice).SetLimit(ctx, &adminpb.SetLimitRequest{})).is(rpctypes.ErrPermissionDenied)
	o.of(quotasOf(alice).ListLimits(ctx, &adminpb.ListLimitsRequest{})).is(rpctypes.ErrPermissionDenied)
	o.of(quotasOf(alice).SetQuota(ctx, &adminpb.SetQuotaRequest{})).is(rpctypes.ErrPermissionDenied)
	o.of(quotasOf(alice).ListQuotas(ctx, &adminpb.ListQuotasRequest{})).is(rpctypes.ErrPermissionDenied)
	o.of(quotasOf(root).SetQuota(ctx, &adminpb.SetQuotaRequest{Prefix: []byte("secret"), Bytes: proto.Int64(1)})).is(nil)
	o.of(alice.Put(ctx, "secret", "v")).is(rpctypes.ErrPermissionDenied)

	// The lease and the watcher from before the limit count.
	first, err := alice.Grant(ctx, 600)
	o.of(nil, err).is(nil)
	watch := func() (context.CancelFunc, error) {
		ctx, cancel := context.WithCancel(ctx)
		stream, err := pb.NewWatchClient(alice.ActiveConnection()).Watch(ctx)
		o.of(nil, err).is(nil)
		o.of(nil, stream.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: &pb.WatchCreateRequest{Key: []byte("k")}}})).is(nil)
		created, err := stream.Recv()
		if o.of(nil, err).is(nil); created.Canceled {
			cancel()
			return cancel, errors.New(created.CancelReason)
		}
		return cancel, nil
	}
	endWatch, err := watch()
	o.of(nil, err).is(nil)
	limit(&adminpb.Limit{Leases: proto.Int64(2), Watchers: proto.Int64(1)})
	o.of(watch()).is(rpctypes.ErrTooManyRequests)
	endWatch()
	testcluster.Wait(t, func() string { return "a place for a watcher" }, func() bool { _, err := watch(); return err == nil })
	o.of(login(1, "alice").Grant(ctx, 600)).is(nil)
	o.of(login(2, "alice").Grant(ctx, 600)).is(rpctypes.ErrTooManyRequests)
	o.of(root.Grant(ctx, 600)).is(nil)

	cluster.Each(func(n *testcluster.Node) { n.Kill() })
	cluster.Each(func(n *testcluster.Node) { n.Restart() })
	root, alice = login(0, "root"), login(0, "alice")
	o.of(alice.Grant(ctx, 600)).is(rpctypes.ErrTooManyRequests)
	o.of(root.Revoke(ctx, first.ID)).is(nil)
	lease, err := alice.Grant(ctx, 600)
	o.of(nil, err).is(nil)

	// One response takes more than a day to pay off.
	o.of(root.Put(ctx, "k", strings.Repeat("x", 1<<20))).is(nil)
	limit(&adminpb.Limit{BytesPerSecond: proto.Int64(10)})
	o.of(alice.Get(ctx, "k")).is(nil)
	o.of(alice.Get(ctx, "k")).is(rpctypes.ErrTooManyRequests)
	o.of(alice.Put(ctx, "k", "v")).is(rpctypes.ErrTooManyRequests)
	o.of(watch()).is(rpctypes.ErrTooManyRequests)
	o.of(alice.KeepAliveOnce(ctx, lease.ID)).is(nil)
	o.of(alice.Get(ctx, "health")).is(rpctypes.ErrPermissionDenied) // which etcdctl takes for good health
	o.of(root.Get(ctx, "k")).is(nil)
	limit(&adminpb.Limit{BytesPerSecond: proto.Int64(0), RequestsPerSecond: proto.Int64(1)})
	o.of(alice.Get(ctx, "k1")).is(nil)
	testcluster.Wait(t, func() string { return "a rejected request" }, func() bool {
		_, err := alice.Get(ctx, "k1")
		return err != nil && strings.Contains(err.Error(), "too many requests")
	})

	o.of(root.UserDelete(ctx, "alice")).is(nil)
	if _, err := quotasOf(root).SetLimit(ctx, &adminpb.SetLimitRequest{Limit: &adminpb.Limit{User: "alice", Leases: proto.Int64(1)}}); status.Code(err) != codes.NotFound {
		t.Errorf("a limit for a deleted user: %v", err)
	}
	if list, err := quotasOf(root).ListLimits(ctx, &adminpb.ListLimitsRequest{}); err != nil || len(list.Limits) > 0 {
		t.Errorf("the limits after the deletion: %v, %v", list, err)
	}
	addUser("alice", "tenant")
	limit(&adminpb.Limit{Leases: proto.Int64(1)})
	o.of(login(0, "alice").Grant(ctx, 600)).is(nil)
	cluster.Each(func(n *testcluster.Node) { n.Kill() })
}
