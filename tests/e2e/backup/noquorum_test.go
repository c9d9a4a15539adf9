package backup

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"

	"github.com/hawser-kv/hawser/cmd/config"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

func quickElections(c *config.Config) {
	c.HeartbeatInterval, c.ElectionTimeout = 30*time.Millisecond, 300*time.Millisecond
}

// startWithProxy returns a cluster of three with the ranges a, b and c, and a proxy of it.
func startWithProxy(t *testing.T, replicas int) (*testcluster.Cluster, *testcluster.Proxy) {
	cluster := startCluster(t, 3, testcluster.Options{Splits: []string{"b", "c"}, Configure: func(c *config.Config) {
		quickElections(c)
		c.Replicas, c.BcryptCost = replicas, 4
	}})
	return cluster, testcluster.StartProxy(t, testcluster.Options{Configure: quickElections}, cluster.PeerURL(0), cluster.PeerURL(1), cluster.PeerURL(2))
}

// commit retries through elections, and returns the revision.
func commit(t *testing.T, c *clientv3.Client, ops ...clientv3.Op) int64 {
	t.Helper()
	var done *clientv3.TxnResponse
	var err error
	testcluster.Wait(t, func() string { return fmt.Sprint("a write: ", err) }, func() bool {
		done, err = c.Txn(t.Context()).Then(ops...).Commit()
		return err == nil
	})
	return done.Header.Revision
}

// wantAdviceToRecover asks for a snapshot as etcdctl does, which retries some errors for ever.
func wantAdviceToRecover(t *testing.T, c *clientv3.Client, texts ...string) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	_, err := c.SnapshotWithVersion(ctx)
	for _, text := range append(texts, "hawser recover") {
		if status.Code(err) != codes.FailedPrecondition || !strings.Contains(err.Error(), text) {
			t.Errorf("got %v, want an error with %q", err, text)
		}
	}
}

func TestSnapshotWithoutAQuorum(t *testing.T) {
	t.Parallel()
	cluster, proxy := startWithProxy(t, 0)
	last := cluster.Nodes[2]
	c := last.Client()
	must(pb.NewLeaseClient(c.ActiveConnection()).LeaseGrant(t.Context(), leaseGrant(usedLease)))(t)
	must(c.RoleAdd(t.Context(), "reader"))(t)
	commit(t, c, clientv3.OpPut("c/deleted", ""), clientv3.OpPut("c/leased", "", clientv3.WithLease(usedLease)))
	// From here on, every acknowledged write is on the last member.
	cluster.Nodes[0].Kill()
	var revision int64
	for amount := range 5 {
		revision = commit(t, c, clientv3.OpPut("a", fmt.Sprint(-amount)), clientv3.OpPut("b", fmt.Sprint(amount)), clientv3.OpDelete("c/deleted"))
	}
	must(c.UserAdd(t.Context(), "root", "root"))(t)
	must(c.UserGrantRole(t.Context(), "root", "root"))(t)
	must(c.AuthEnable(t.Context()))(t)
	// A login needs a quorum, and a token does not.
	asRoot := func(endpoint string, c *clientv3.Client) *clientv3.Client {
		token := must(c.Authenticate(t.Context(), "root", "root"))(t).Token
		c = must(clientv3.New(clientv3.Config{Endpoints: []string{endpoint}, Token: token, Logger: zap.NewNop()}))(t)
		t.Cleanup(func() { _ = c.Close() })
		return c
	}
	clients := map[string]*clientv3.Client{"member": asRoot(address(last), c), "proxy": asRoot(proxy.ClientAddr(), proxy.Client())}
	cluster.Nodes[1].Kill()

	// A proxy's first round must pass over a member that is cut off.
	peer := must(grpc.NewClient(cluster.PeerURL(2), grpc.WithTransportCredentials(insecure.NewCredentials())))(t)
	defer peer.Close()
	request := &placementpb.ProxySnapshotRequest{ClusterId: last.Inside().Core().ClusterID}
	if _, err := must(placementpb.NewProxiesClient(peer).Snapshot(t.Context(), request))(t).Recv(); !strings.Contains(fmt.Sprint(err), "does not reach a quorum") {
		t.Errorf("a request for the current state: %v", err)
	}
	h := newHawser(t, 1, 0)
	h.restore(save(t, clients["member"]), 0)
	for name, endpoint := range map[string]string{
		"from the member": address(h.start().Nodes[0]), "from the proxy into etcd": restoreEtcd(t, save(t, clients["proxy"])).Endpoint,
	} {
		restored := dial(t, endpoint, "root")
		all := must(restored.Get(t.Context(), "", clientv3.WithFromKey()))(t)
		if all.Count != 3 || string(all.Kvs[0].Value) != "-4" || string(all.Kvs[1].Value) != "4" || all.Kvs[1].ModRevision != revision || all.Header.Revision < revision {
			t.Errorf("%s: %v at revision %d, want the state at %d", name, all.Kvs, all.Header.Revision, revision)
		}
		if _, err := restored.Get(t.Context(), "a", clientv3.WithRev(revision-1)); !errors.Is(err, rpctypes.ErrCompacted) {
			t.Errorf("%s: a read of the history: %v", name, err)
		}
		if lease := must(restored.TimeToLive(t.Context(), usedLease, clientv3.WithAttachedKeys()))(t); lease.GrantedTTL != leaseTTL || len(lease.Keys) != 1 {
			t.Errorf("%s: lease %v", name, lease)
		}
		must(restored.RoleGet(t.Context(), "reader"))(t)
	}

	last.Kill()
	wantAdviceToRecover(t, clients["proxy"], "--force-new-cluster", "--accept-proxies")
	last.Reconfigure(func(c *config.Config) { c.ForceNewCluster, c.InitialCluster = true, c.Name+"="+cluster.PeerURL(2) })
	last.Restart()
	testcluster.Wait(t, func() string { return "the end of the proxy" }, func() bool { return len(proxy.Err()) > 0 })
	if err := <-proxy.Err(); !strings.Contains(err.Error(), "forced anew") {
		t.Errorf("the proxy ended with %v", err)
	}
}

func TestSnapshotOfAMemberThatLacksALostRange(t *testing.T) {
	t.Parallel()
	cluster, proxy := startWithProxy(t, 1)
	commit(t, proxy.Client(), clientv3.OpPut("a", ""))
	directory := cluster.Nodes[0].Inside().Core().Router.Directory()
	holder := slices.IndexFunc(cluster.Nodes, func(n *testcluster.Node) bool {
		return n.Inside().Core().NodeID == directory.Lookup([]byte("a")).Replicas[0].NodeId
	})
	asked := cluster.Nodes[(holder+1)%3].Client()
	// First the range alone is lost, and then the meta group's quorum too.
	for _, lost := range []int{holder, (holder + 2) % 3} {
		cluster.Nodes[lost].Kill()
		wantAdviceToRecover(t, asked, "'hawser recover' accepts with --allow-empty-spans")
		wantAdviceToRecover(t, proxy.Client())
	}
}
