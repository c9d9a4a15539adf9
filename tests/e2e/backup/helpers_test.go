// Package backup tests snapshots, restores and imports against real etcd and its tools.
package backup

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc"

	"github.com/hawser-kv/hawser/backup/datadir"
	"github.com/hawser-kv/hawser/cmd/config"
	"github.com/hawser-kv/hawser/cmd/node"
	"github.com/hawser-kv/hawser/tests/compat"
	"github.com/hawser-kv/hawser/tests/support/deadline"
	"github.com/hawser-kv/hawser/tests/support/etcdtools"
	"github.com/hawser-kv/hawser/tests/support/ports"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

func TestMain(m *testing.M) {
	defer compat.RemoveHawserBinary()
	m.Run()
}

// hangLimit only ends a test that hangs.
const hangLimit = 3 * time.Minute

// must returns a function that fails the test on err: must(f())(t).
func must[T any](v T, err error) func(testing.TB) T {
	return func(t testing.TB) T {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
		return v
	}
}

func check(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// run returns the standard output of a command, which must succeed.
func run(t testing.TB, binary string, args ...string) string {
	t.Helper()
	var stderr strings.Builder
	cmd := exec.CommandContext(t.Context(), binary, args...)
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("%s %q: %v\n%s", filepath.Base(binary), args, err, stderr.String())
	}
	return string(out)
}

// startEtcd starts one etcd member named "default" on dir.
func startEtcd(t testing.TB, binary, dir string) *etcdtools.Running {
	t.Helper()
	return etcdtools.StartServer(t, func(client string) *exec.Cmd {
		peer := "http://" + ports.Loopback(t)
		return exec.Command(binary, "--data-dir", dir, "--listen-client-urls", "http://"+client, "--advertise-client-urls", "http://"+client,
			"--listen-peer-urls", peer, "--initial-advertise-peer-urls", peer, "--initial-cluster", "default="+peer,
			"--bcrypt-cost", "4", "--heartbeat-interval", "20", "--election-timeout", "200")
	})
}

// dial connects as a user whose password is its name, or anonymously.
func dial(t testing.TB, endpoint, user string) *clientv3.Client {
	t.Helper()
	c := must(clientv3.New(clientv3.Config{
		Endpoints: []string{endpoint}, Username: user, Password: user, Logger: zap.NewNop(), DialTimeout: hangLimit,
		DialOptions: deadline.DialOptions(t, grpc.WithDefaultCallOptions(grpc.WaitForReady(true))),
	}))(t)
	t.Cleanup(func() { _ = c.Close() })
	return c
}

func address(n *testcluster.Node) string { return n.Inside().ClientAddr() }

// save writes a snapshot to a new file.
func save(t testing.TB, c *clientv3.Client) string {
	t.Helper()
	stream := must(c.Snapshot(t.Context()))(t)
	defer stream.Close()
	path := filepath.Join(t.TempDir(), "snapshot.db")
	check(t, os.WriteFile(path, must(io.ReadAll(stream))(t), 0o600))
	return path
}

// killAtEnd stops the nodes after the test without a transfer of leadership, for which each would
// wait up to two election timeouts once its peers are gone.
func killAtEnd(t testing.TB, nodes ...*testcluster.Node) {
	t.Cleanup(func() {
		for _, n := range nodes {
			if n.Inside() != nil {
				n.Kill()
			}
		}
	})
}

func startCluster(t testing.TB, nodes int, opt testcluster.Options) *testcluster.Cluster {
	t.Helper()
	c := testcluster.StartCluster(t, nodes, opt)
	killAtEnd(t, c.Nodes...)
	return c
}

// hawser is a cluster whose nodes do not run yet, with peer URLs that etcdutl accepts.
type hawser struct {
	*testcluster.Cluster
	t        testing.TB
	peers    map[string]url.URL
	initial  string
	replicas int
}

func newHawser(t testing.TB, nodes, replicas int) *hawser {
	h := &hawser{t: t, peers: make(map[string]url.URL), replicas: replicas}
	var members []string
	for i := range nodes {
		u := url.URL{Scheme: "http", Host: ports.Loopback(t)}
		h.peers[nameOf(i)], members = u, append(members, nameOf(i)+"="+u.String())
	}
	h.initial = strings.Join(members, ",")
	h.Cluster = testcluster.NewCluster(t, nodes, testcluster.Options{Configure: h.configure})
	if nodes > 1 {
		killAtEnd(t, h.Nodes...)
	}
	return h
}

func nameOf(i int) string { return fmt.Sprintf("n%d", i+1) }

func (h *hawser) configure(c *config.Config) {
	c.InitialCluster, c.Replicas, c.BcryptCost = h.initial, h.replicas, 4
	c.ListenPeerURLs = []url.URL{h.peers[c.Name]}
	c.InitialAdvertisePeerURLs = c.ListenPeerURLs
}

// restoreConfig cuts ranges of a few keys.
func (h *hawser) restoreConfig(i int) node.RestoreConfig {
	cfg := node.RestoreConfig{Config: config.Config{Name: nameOf(i), DataDir: h.Nodes[i].Dir()}}
	cfg.RangeBytes = 16 << 10
	h.configure(&cfg.Config)
	return cfg
}

func (h *hawser) restore(path string, bump uint64) (r datadir.Restored) {
	h.t.Helper()
	for i := range h.Nodes {
		cfg := h.restoreConfig(i)
		cfg.BumpRevision = bump
		r = must(datadir.Restore(h.t.Context(), path, must(cfg.Target())(h.t)))(h.t)
	}
	return r
}

func (h *hawser) start() *hawser {
	h.t.Helper()
	errs := make([]error, len(h.Nodes))
	ctx, cancel := context.WithTimeout(h.t.Context(), hangLimit)
	defer cancel()
	h.Each(func(n *testcluster.Node) { errs[slices.Index(h.Nodes, n)] = n.TryRestartUntil(ctx) })
	check(h.t, errors.Join(errs...))
	return h
}

// Leases of the test data. Their TTL outlasts every test.
const (
	usedLease, emptyLease clientv3.LeaseID = 0x1234, 0x77
	leaseTTL                               = 3600
)

// writeHistory makes seeded puts, deletes and transactions, and returns the last revision.
func writeHistory(t testing.TB, c *clientv3.Client, seed uint64, requests int) (revision int64) {
	t.Helper()
	random := rand.New(rand.NewPCG(seed, 0))
	key := func(i int) string { return fmt.Sprintf("/k/\x00%02d", i%60) }
	for range requests {
		i, value := random.IntN(60), strings.Repeat("v", random.IntN(40)*random.IntN(200))
		var ops []clientv3.Op
		switch random.IntN(10) {
		case 0:
			ops = append(ops, clientv3.OpDelete(key(i), clientv3.WithRange(key(i+4))))
		case 1, 2: // The sub-revisions are not in key order.
			ops = append(ops, clientv3.OpPut(key(i+31), value), clientv3.OpDelete(key(i+7)), clientv3.OpPut(key(i), value))
		case 3, 4:
			ops = append(ops, clientv3.OpPut(key(i), value, clientv3.WithLease(usedLease)))
		default:
			ops = append(ops, clientv3.OpPut(key(i), value))
		}
		revision = must(c.Txn(t.Context()).Then(ops...).Commit())(t).Header.Revision
	}
	return revision
}

// populate gives a new server leases, history with a compaction, and authentication.
func populate(t testing.TB, endpoint string) {
	t.Helper()
	c, ctx := dial(t, endpoint, ""), t.Context()
	for _, id := range []clientv3.LeaseID{usedLease, emptyLease} {
		must(clientv3.RetryLeaseClient(c).LeaseGrant(ctx, leaseGrant(id)))(t)
	}
	writeHistory(t, c, 1, 60)
	// The compacted revision has a tombstone, which a watch from there must still see.
	must(c.Put(ctx, "/gone", "x"))(t)
	must(c.Compact(ctx, must(c.Delete(ctx, "/gone"))(t).Header.Revision, clientv3.WithCompactPhysical()))(t)
	writeHistory(t, c, 2, 60)
	must(c.RoleAdd(ctx, "reader"))(t)
	must(c.RoleGrantPermission(ctx, "reader", "/k/", "/k0", clientv3.PermissionType(clientv3.PermRead)))(t)
	must(c.RoleGrantPermission(ctx, "reader", "/own", "", clientv3.PermissionType(clientv3.PermReadWrite)))(t)
	must(c.UserAddWithOptions(ctx, "certificate", "", &clientv3.UserAddOptions{NoPassword: true}))(t)
	for user, role := range map[string]string{"root": "root", "alice": "reader"} {
		must(c.UserAdd(ctx, user, user))(t)
		must(c.UserGrantRole(ctx, user, role))(t)
	}
	must(c.AuthEnable(ctx))(t)
}

// observe describes what clients can see of a populated server, one fact per line.
func observe(t testing.TB, endpoint string) (facts []string) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), hangLimit)
	defer cancel()
	c := dial(t, endpoint, "root")
	say := func(format string, args ...any) { facts = append(facts, fmt.Sprintf(format, args...)) }
	hash := must(c.HashKV(ctx, endpoint, 0))(t)
	current, compacted := hash.Header.Revision, hash.CompactRevision
	say("revision %d, compacted %d, hash %d", current, compacted, hash.Hash)
	for revision := compacted; revision <= current; revision += min(7, max(current-revision, 1)) {
		all := must(c.Get(ctx, "/", clientv3.WithPrefix(), clientv3.WithRev(revision)))(t)
		for _, kv := range all.Kvs {
			say("at %d: %s", revision, describe(kv))
		}
		counted := must(c.Get(ctx, "/k/\x0010", clientv3.WithRange("/k/\x0050"), clientv3.WithCountOnly(), clientv3.WithRev(revision)))(t)
		say("at %d: counts %d and %d", revision, all.Count, counted.Count)
	}
	if _, err := c.Get(ctx, "/", clientv3.WithRev(compacted-1)); !errors.Is(err, rpctypes.ErrCompacted) {
		t.Errorf("a read below the compacted revision: %v", err)
	}
	watch := c.Watch(ctx, "/", clientv3.WithPrefix(), clientv3.WithRev(compacted), clientv3.WithPrevKV())
	for seen := int64(0); seen < current; {
		response, ok := deadline.ReceiveOK(t, watch)
		if !ok || response.Err() != nil {
			t.Fatalf("the watch ended at revision %d of %d: %v", seen, current, response.Err())
		}
		for _, e := range response.Events {
			seen = e.Kv.ModRevision
			say("event %s %s after %s", e.Type, describe(e.Kv), describe(e.PrevKv))
		}
	}
	say("%d leases", len(must(c.Leases(ctx))(t).Leases))
	for _, id := range []clientv3.LeaseID{usedLease, emptyLease} {
		lease := must(c.TimeToLive(ctx, id, clientv3.WithAttachedKeys()))(t)
		slices.SortFunc(lease.Keys, slices.Compare)
		say("lease %x: %d s, keys %q", id, lease.GrantedTTL, lease.Keys)
	}
	for _, user := range must(c.UserList(ctx))(t).Users {
		say("user %s: %q", user, must(c.UserGet(ctx, user))(t).Roles)
	}
	for _, p := range must(c.RoleGet(ctx, "reader"))(t).Perm {
		say("permission %s %q %q", p.PermType, p.Key, p.RangeEnd)
	}
	alice := dial(t, endpoint, "alice")
	must(alice.Get(ctx, "/k/a"))(t)
	if _, err := alice.Put(ctx, "/k/a", ""); !errors.Is(err, rpctypes.ErrPermissionDenied) {
		t.Errorf("a put without permission: %v", err)
	}
	if _, err := c.Authenticate(ctx, "alice", "wrong"); !errors.Is(err, rpctypes.ErrAuthFailed) {
		t.Errorf("a wrong password: %v", err)
	}
	return facts
}

func wantSame(t testing.TB, what string, got, want []string) {
	t.Helper()
	for i := range min(len(got), len(want)) {
		if got[i] != want[i] {
			t.Fatalf("%s:\n got %s\nwant %s", what, got[i], want[i])
		}
	}
	if len(got) != len(want) {
		t.Fatalf("%s: %d facts, want %d", what, len(got), len(want))
	}
}

func leaseGrant(id clientv3.LeaseID) *pb.LeaseGrantRequest {
	return &pb.LeaseGrantRequest{ID: int64(id), TTL: leaseTTL}
}

func describe(kv *mvccpb.KeyValue) string {
	return fmt.Sprintf("%q (%d bytes, created %d, modified %d, version %d, lease %x)",
		kv.GetKey(), len(kv.GetValue()), kv.GetCreateRevision(), kv.GetModRevision(), kv.GetVersion(), kv.GetLease())
}
