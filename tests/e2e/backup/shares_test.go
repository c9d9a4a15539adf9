package backup

import (
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/backup/archive"
	"github.com/hawser-kv/hawser/backup/datadir"
	"github.com/hawser-kv/hawser/backup/online"
	"github.com/hawser-kv/hawser/backup/recovery"
	"github.com/hawser-kv/hawser/backup/remotedir"
	"github.com/hawser-kv/hawser/cmd/config"
	"github.com/hawser-kv/hawser/internal/risk"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/range/engine"
	"github.com/hawser-kv/hawser/tests/compat"
	"github.com/hawser-kv/hawser/tests/support/certificates"
	"github.com/hawser-kv/hawser/tests/support/child"
	"github.com/hawser-kv/hawser/tests/support/ports"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

// The planner leaves an eighth of range-max-bytes uneven, so that setting makes a few MiB worth dividing.
const sharedKeys, sharedValueBytes, sharedRangeBytes = 384, 16 << 10, 8 << 20

// sixInZones is a cluster of three replicas, whose nodes are in the zones that a text has a letter for.
func sixInZones(t *testing.T, zones string) *hawser {
	h := newHawser(t, 6, 3)
	for i, n := range h.Nodes {
		n.Reconfigure(func(c *config.Config) { c.Zone = zones[i : i+1] })
	}
	return h
}

// writeShared writes keys of which each tenth has a lease, and a few under the prefix of a rule.
func writeShared(t *testing.T, n *testcluster.Node) {
	t.Helper()
	ctx, c := t.Context(), n.Client()
	must(placementOf(n).SetSettings(ctx, &adminpb.SetSettingsRequest{Settings: &adminpb.ClusterSettings{RangeMaxBytes: proto.Uint64(sharedRangeBytes)}}))(t)
	must(clientv3.RetryLeaseClient(c).LeaseGrant(ctx, leaseGrant(usedLease)))(t)
	random, value := rand.NewChaCha8([32]byte{}), make([]byte, sharedValueBytes)
	var puts []clientv3.Op
	for i := range sharedKeys {
		must(random.Read(value))(t)
		lease := clientv3.NoLease
		if i%10 == 0 {
			lease = usedLease
		}
		if puts = append(puts, clientv3.OpPut(fmt.Sprintf("/k/%03d", i), string(value), clientv3.WithLease(lease))); len(puts) == 16 {
			must(c.Txn(ctx).Then(puts...).Commit())(t)
			puts = nil
		}
	}
	must(c.Put(ctx, "/e/1", "event"))(t)
}

func contentOf(t *testing.T, n *testcluster.Node) (facts []string) {
	t.Helper()
	for _, kv := range must(n.Client().Get(t.Context(), "/", clientv3.WithPrefix()))(t).Kvs {
		facts = append(facts, fmt.Sprintf("%s %x", describe(kv), kv.Value[len(kv.Value)-4:]))
	}
	return facts
}

// wantSettled checks that every node has about half of the data, in ranges that span all zones and have never moved.
func wantSettled(t *testing.T, h *hawser) {
	t.Helper()
	admin := placementOf(h.Nodes[0])
	var status *adminpb.ClusterStatusResponse
	testcluster.Wait(t, func() string { return fmt.Sprint("a planner at rest: ", status) }, func() bool {
		status = must(admin.ClusterStatus(t.Context(), &adminpb.ClusterStatusRequest{}))(t)
		return status.Bytes != nil && status.Jobs != nil && status.GetJobs() == 0
	})
	zoneOf := map[uint64]string{}
	for _, n := range status.Nodes {
		zoneOf[n.NodeId] = n.Zone
		if percent := 100 * n.GetBytes() / status.GetBytes(); percent < 45 || percent > 55 {
			t.Errorf("%s has %d%% of the data", n.Name, percent)
		}
	}
	for _, r := range must(admin.ListRanges(t.Context(), &adminpb.ListRangesRequest{}))(t).Ranges {
		zones := map[string]bool{}
		for _, replica := range r.Desc.Replicas {
			zones[zoneOf[replica.NodeId]] = true
			if replica.ReplicaId > 3 {
				t.Errorf("%v has moved", r.Desc)
			}
		}
		if len(zones) != len(r.Desc.Replicas) {
			t.Errorf("%v is in the zones %v", r.Desc, zones)
		}
	}
	for _, rule := range must(admin.ListRules(t.Context(), &adminpb.ListRulesRequest{}))(t).Rules {
		if rule.Broken != "" || rule.PendingBytes > 0 {
			t.Errorf("a rule is not met: %v", rule)
		}
	}
	if plan := must(admin.PlanRebalance(t.Context(), &adminpb.PlanRebalanceRequest{}))(t); strings.Contains(plan.String(), "target_node_id") {
		t.Errorf("a rebalance would move data: %v", plan)
	}
}

// served offers a stopped node's directory over HTTP. Its handler passes through wrap.
func served(t *testing.T, dir string, wrap func(http.Handler) http.Handler) datadir.Directory {
	t.Helper()
	stopped := must(engine.OpenStopped(vfs.Default, dir))(t)
	server := httptest.NewServer(wrap(must(remotedir.Handler(stopped))(t)))
	t.Cleanup(func() {
		server.Close()
		check(t, stopped.Close())
	})
	return must(remotedir.Open(t.Context(), server.Client(), must(url.Parse(server.URL))(t)))(t)
}

func TestMembersRestoreAndRecoverTheirShares(t *testing.T) {
	if testing.Short() {
		t.Skip("make test-long runs it")
	}
	t.Parallel()
	const zones = "aabbcc"
	ctx, dir := t.Context(), t.TempDir()
	source := sixInZones(t, zones).start()
	first := source.Nodes[0]
	writeShared(t, first)
	must(placementOf(first).LabelNode(ctx, &adminpb.LabelNodeRequest{NodeId: source.Nodes[5].Inside().Core().NodeID, Set: []string{"pool=events"}}))(t)
	rule := &adminpb.PlacementRule{Name: "events", Prefix: []byte("/e/"), Replicas: 1, Require: []string{"pool=events"}}
	must(placementOf(first).SetRule(ctx, &adminpb.SetRuleRequest{Rule: rule, AllowFewerFailures: true, AllowSingleCopy: true}))(t)
	want := contentOf(t, first)
	create(t, dir, first, online.First)
	source.Each(func(n *testcluster.Node) { n.Kill() })

	// The backup has the zones, and the label that the rule needs.
	restored := sixInZones(t, zones)
	restored.restorePoint(find(t, dir, archive.Selector{}))
	wantSettled(t, restored.start())
	wantSame(t, "after a restore", contentOf(t, restored.Nodes[5]), want)
	restored.Each(func(n *testcluster.Node) { n.Close() })

	// Other zones must be named. The first node is lost, and the others stay where they are.
	const otherZones = "xyzzyx"
	var survivors []datadir.Directory
	for _, n := range restored.Nodes[1:] {
		survivors = append(survivors, served(t, n.Dir(), func(h http.Handler) http.Handler { return h }))
	}
	plan, recovered := must(datadir.PlanRecovery(ctx, survivors, recovery.Options{}))(t), sixInZones(t, otherZones)
	for i := range recovered.Nodes {
		cfg := recovered.restoreConfig(i)
		for other, zone := range otherZones {
			cfg.Backups.Founders.Labels = append(cfg.Backups.Founders.Labels, fmt.Sprintf("%s:zone=%c", nameOf(other), zone))
		}
		must(plan.Apply(ctx, must(cfg.Target())(t)))(t)
	}
	check(t, plan.Close())
	wantSettled(t, recovered.start())
	last := recovered.Nodes[5]
	wantSame(t, "after a recovery", contentOf(t, last), want)
	must(last.Client().Revoke(ctx, usedLease))(t)
	if count := must(last.Client().Get(ctx, "/k/", clientv3.WithPrefix(), clientv3.WithCountOnly()))(t).Count; count != sharedKeys*9/10 {
		t.Errorf("%d keys outlive the lease", count)
	}
}

func TestMembersThatAreToldOfOtherLabelsOrDisksFormAnotherCluster(t *testing.T) {
	t.Parallel()
	path := smallSnapshot(t, 2)
	h, ids := newHawser(t, 4, 3), map[uint64]bool{}
	members := must(h.restoreConfig(0).Target())(t).Founder.Cluster.Members
	for _, flags := range []config.FounderFlags{
		{}, {Labels: []string{"zone=a"}}, {Labels: []string{"n2:zone=a"}}, {Disks: []string{"1GB", members[3].Name + ":1TB"}},
	} {
		var pair [2]uint64
		for i := range pair {
			cfg := h.restoreConfig(i)
			cfg.DataDir, cfg.Backups.Founders = filepath.Join(t.TempDir(), "data"), flags
			pair[i] = must(testcluster.Restore(t.Context(), path, cfg))(t).ClusterID
		}
		if pair[0] != pair[1] || ids[pair[0]] {
			t.Errorf("with %v, the cluster IDs are %x, and others were %v", flags, pair, ids)
		}
		ids[pair[0]] = true
	}
}

func stoppedNodeWithKeys(t *testing.T) string {
	n := newHawser(t, 1, 0).start().Nodes[0]
	writeShared(t, n)
	must(n.Client().Defragment(t.Context(), address(n)))(t)
	n.Close()
	return n.Dir()
}

// Even with consent to lose data, a plan must not give up a directory that it has failed to reach.
func TestRecoveryFailsWhenADirectoryGoesOutOfReach(t *testing.T) {
	t.Parallel()
	dir := stoppedNodeWithKeys(t)
	opts := recovery.Options{Consent: risk.Consent{AllowEmptySpans: true, AllowLostWrites: true}}
	for allowed, done := int64(1), false; !done; allowed += 1 + allowed/8 {
		t.Run(fmt.Sprint(allowed), func(t *testing.T) {
			var requests atomic.Int64
			remote := served(t, dir, func(h http.Handler) http.Handler {
				return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
					if requests.Add(1) > allowed {
						http.Error(w, "out of reach", http.StatusBadGateway)
						return
					}
					h.ServeHTTP(w, r)
				})
			})
			plan, err := datadir.PlanRecovery(t.Context(), []datadir.Directory{remote}, opts)
			if err != nil && strings.Contains(err.Error(), "out of reach") {
				return
			}
			done = true
			check(t, err)
			if check(t, plan.Close()); plan.Keys != sharedKeys+1 || len(plan.Warnings) > 0 {
				t.Errorf("%d keys, and the warnings %q", plan.Keys, plan.Warnings)
			}
		})
	}
}

func TestRecoverServeAdmitsOnlyPeers(t *testing.T) {
	t.Parallel()
	dir, port := stoppedNodeWithKeys(t), ports.Loopback(t)
	check(t, os.WriteFile(filepath.Join(dir, "private.key"), nil, 0o600))
	if _, stderr := recoverText(t, 11, "serve", "--data-dir", dir, "--listen-peer-urls", "http://"+port); !strings.Contains(stderr, "--allow-anonymous") {
		t.Errorf("without TLS: %s", stderr)
	}
	ca := certificates.NewAuthority(t)
	peer, at, file := ca.Issue(t, "peer", nil), "https://"+port, filepath.Join(t.TempDir(), "hawser.yaml")
	check(t, os.WriteFile(file, fmt.Appendf(nil, "data-dir: %s\nlisten-peer-urls: %s\npeer-transport-security: {cert-file: %s, key-file: %s, trusted-ca-file: %s}\n",
		dir, at, peer.Cert, peer.Key, ca.File), 0o600))
	var log child.Log
	cmd := exec.Command(compat.HawserBinary(t), "recover", "serve", "--config-file", file)
	cmd.Stdout, cmd.Stderr = &log, &log
	server := must(child.Supervise(cmd))(t)
	defer server.Kill()
	testcluster.Wait(t, log.String, func() bool { return strings.Contains(log.String(), "Serving") })

	recoverText(t, 1, "plan", dir) // It is locked.
	recoverText(t, 1, "plan", at, "--peer-trusted-ca-file", ca.File)
	access := []string{at, "--peer-trusted-ca-file", ca.File, "--peer-cert-file", peer.Cert, "--peer-key-file", peer.Key}
	if plan := recoverJSON(t, 0, slices.Concat([]string{"apply", "--data-dir", filepath.Join(t.TempDir(), "new")}, access)...); plan.Keys != sharedKeys+1 || plan.Created == nil {
		t.Errorf("a peer's recovery: %+v", plan)
	}
	web := &http.Client{Transport: &http.Transport{TLSClientConfig: ca.Client(t, peer), ForceAttemptHTTP2: true}}
	response := must(web.Get(at + "/hawser/recovery/v1/"))(t)
	defer response.Body.Close()
	if listing := string(must(io.ReadAll(response.Body))(t)); !strings.Contains(listing, "HAWSER") || strings.Contains(listing, "private.key") {
		t.Errorf("the listing is %s", listing)
	}
	check(t, server.Terminate(t.Context()))
}
