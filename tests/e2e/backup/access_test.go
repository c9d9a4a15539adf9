package backup

import (
	"fmt"
	"io"
	"slices"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/backup/datadir"
	"github.com/hawser-kv/hawser/backup/recovery"
	"github.com/hawser-kv/hawser/cmd/config"
	"github.com/hawser-kv/hawser/internal/durable"
	"github.com/hawser-kv/hawser/internal/risk"
	"github.com/hawser-kv/hawser/placement/meta"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

// handover is a cluster in which the prefix /p/ passes from the user "old" to "new". The user
// "neighbour" keeps its own prefix throughout.
type handover struct {
	t       *testing.T
	root    *clientv3.Client
	tenants adminpb.TenantsClient
	// way is "tenant", "members" or "role".
	way string
}

func eachHandover(t *testing.T, test func(t *testing.T, way string)) {
	for _, way := range []string{"tenant", "members", "role"} {
		t.Run(way, func(t *testing.T) { t.Parallel(); test(t, way) })
	}
}

func beginHandover(t *testing.T, n *testcluster.Node, way string) *handover {
	ctx, c := t.Context(), n.Client()
	testcluster.Wait(t, func() string { return "the first cut" }, func() bool { return n.Inside().Core().Version.Known() })
	for _, user := range []string{"root", "old", "new", "neighbour"} {
		must(c.UserAdd(ctx, user, user))(t)
		must(c.RoleAdd(ctx, user))(t)
		must(c.UserGrantRole(ctx, user, user))(t)
	}
	must(c.AuthEnable(ctx))(t)
	h := &handover{t: t, root: dial(t, address(n), "root"), way: way}
	h.tenants = adminpb.NewTenantsClient(h.root.ActiveConnection())
	h.give("old", "/p/")
	h.give("neighbour", "/q/")
	h.put("/q/own")
	h.put("/p/secret")
	return h
}

func (h *handover) put(key string) int64 { return commit(h.t, h.root, clientv3.OpPut(key, "v")) }

func (h *handover) give(user, prefix string) {
	if t := h.t; h.way == "role" {
		must(h.root.RoleGrantPermission(t.Context(), user, prefix, clientv3.GetPrefixRangeEnd(prefix), clientv3.PermissionType(clientv3.PermRead)))(t)
	} else {
		must(h.tenants.CreateTenant(t.Context(), &adminpb.CreateTenantRequest{Name: user, Prefix: []byte(prefix), Users: []string{user}}))(t)
	}
}

// pass deletes the prefix's keys and gives it to the new user.
func (h *handover) pass() {
	t, ctx := h.t, h.t.Context()
	h.put("/q/own") // It waits for the elections after a node's end.
	switch h.way {
	case "tenant":
		must(h.tenants.RemoveTenant(ctx, &adminpb.RemoveTenantRequest{Name: "old", DeleteKeys: true}))(t)
		h.give("new", "/p/")
	case "members":
		must(h.root.Delete(ctx, "/p/secret"))(t)
		must(h.tenants.SetTenant(ctx, &adminpb.SetTenantRequest{Name: "old", Users: []string{"new"}, SetUsers: true}))(t)
	case "role":
		must(h.root.UserRevokeRole(ctx, "old", "old"))(t)
		must(h.root.Delete(ctx, "/p/secret"))(t)
		h.give("new", "/p/")
	}
}

// stopCurrent stops a node once it has all that the cluster has.
func stopCurrent(t *testing.T, n *testcluster.Node) {
	revision := must(dial(t, address(n), "root").Get(t.Context(), "/"))(t).Header.Revision
	core := n.Inside().Core()
	testcluster.Wait(t, func() string { return "the newest cut" }, func() bool {
		newest, _ := core.Frontier.Revision()
		resolved, holds := core.Ranges.Readers.Resolved(1)
		return newest >= revision && (!holds || resolved >= revision)
	})
	n.Close()
}

func wantExposed(t *testing.T, want []string, survivors ...*testcluster.Node) {
	t.Helper()
	var dirs []string
	for _, n := range survivors {
		dirs = append(dirs, n.Dir())
	}
	plan := must(datadir.PlanRecovery(t.Context(), datadir.Local(dirs...), recovery.Options{}))(t)
	defer plan.Close()
	if _, err := plan.State(t.Context()); !slices.Equal(plan.ExposedUsers, want) || risk.Needs(err, risk.AllowExposedKeys) != (want != nil) {
		t.Errorf("the recovery exposes keys to %q, want %q: %v", plan.ExposedUsers, want, err)
	}
}

func TestRecoveryOfKeysFromBeforeAHandoverNeedsConsent(t *testing.T) {
	eachHandover(t, func(t *testing.T, way string) {
		var holders []*testcluster.Node
		var voter *testcluster.Node
		for _, n := range startCluster(t, 4, testcluster.Options{Configure: func(c *config.Config) { c.Replicas, c.BcryptCost = 3, 4 }}).Nodes {
			if _, holds := n.Inside().Core().Ranges.Readers.Resolved(1); holds {
				holders = append(holders, n)
			} else {
				voter = n
			}
		}
		h, stale, fresh := beginHandover(t, voter, way), holders[2], holders[1]
		stopCurrent(t, stale)
		h.pass()
		h.put("/p/later")
		stopCurrent(t, fresh)
		voter.Kill()

		wantExposed(t, nil, stale)
		wantExposed(t, nil, fresh)
		wantExposed(t, nil, stale, fresh, voter)
		wantExposed(t, []string{"new"}, stale, voter)
		apply := []string{"apply", stale.Dir(), voter.Dir(), "--data-dir", t.TempDir()}
		for _, args := range [][]string{apply, append(apply, "--keep-newest")} {
			if _, text := recoverText(t, 11, args...); !strings.Contains(text, `user "new"`) || !strings.Contains(text, "--allow-exposed-keys") {
				t.Errorf("the refusal is %s", text)
			}
		}
		if text, _ := recoverText(t, 0, append(apply, "--allow-exposed-keys")...); !strings.Contains(text, `user "new"`) {
			t.Errorf("the recovery does not warn:\n%s", text)
		}
	})
}

func TestRecoveryOfUsersFromBeforeAHandoverNeedsConsent(t *testing.T) {
	t.Parallel()
	cluster := startCluster(t, 7, testcluster.Options{Configure: func(c *config.Config) { c.Replicas, c.BcryptCost = 7, 4 }})
	var voter, outside *testcluster.Node
	testcluster.Wait(t, func() string { return "a member outside the meta group" }, func() bool {
		for _, n := range cluster.Nodes {
			if must(meta.ReadRecord(n.Inside().Core().DB))(t) != nil {
				outside = n
			}
		}
		voter = cluster.Leader()
		return outside != nil && voter != nil
	})
	h := beginHandover(t, outside, "tenant")
	stopCurrent(t, voter)
	h.pass()
	h.put("/p/later")
	stopCurrent(t, outside)
	// Nothing shows that the neighbour has kept its prefix, which has a later write too.
	wantExposed(t, []string{"neighbour", "old"}, voter, outside)
}

// Nothing shows a lone survivor that its users were current at its last write.
func TestSnapshotWithoutAQuorumNeedsConsent(t *testing.T) {
	for _, consent := range []bool{false, true} {
		t.Run(fmt.Sprint("consent=", consent), func(t *testing.T) {
			t.Parallel()
			cluster := startCluster(t, 3, testcluster.Options{Configure: func(c *config.Config) { c.BcryptCost, c.Backups.AllowExposedKeys = 4, consent }})
			last := cluster.Nodes[2]
			h := beginHandover(t, last, "role")
			token := must(last.Client().Authenticate(t.Context(), "root", "root"))(t).Token // A login needs a quorum.
			c := must(clientv3.New(clientv3.Config{Endpoints: []string{address(last)}, Token: token, Logger: zap.NewNop()}))(t)
			defer c.Close()
			cluster.Nodes[0].Kill()
			h.put("/p/last")
			cluster.Nodes[1].Kill()
			// As if the quorum had gone just before the member stored its mark. It may still do that once.
			db, mark := last.Inside().Core().DB, durable.NodeKey("auth-mark")
			var err error
			testcluster.Wait(t, func() string { return "a snapshot without the mark" }, func() bool {
				must(0, db.Delete(mark, pebble.Sync))(t)
				var resp *clientv3.SnapshotResponse
				if resp, err = c.SnapshotWithVersion(t.Context()); err == nil {
					_, err = io.Copy(io.Discard, resp.Snapshot)
				}
				_, closer, missing := db.Get(mark)
				return missing != nil || closer.Close() != nil
			})
			if text := fmt.Sprint(err); consent && err != nil || !consent && !(strings.Contains(text, `user "old"`) && strings.Contains(text, "--allow-exposed-keys")) {
				t.Errorf("the snapshot ends with %v", err)
			}
		})
	}
}

func TestRestoreFromBeforeAHandoverNeedsConsent(t *testing.T) {
	eachHandover(t, func(t *testing.T, way string) {
		n, dir := newHawser(t, 1, 0).start().Nodes[0], t.TempDir()
		h, asRoot := beginHandover(t, n, way), []string{"--endpoints", address(n), "--user", "root:root", "--dial-timeout", "1m", "--command-timeout", "1m"}
		wantExit(t, 0, "", "", append([]string{"create", dir}, asRoot...)...)
		restore := []string{"restore", dir, "--revision", fmt.Sprint(h.put("/p/secret"))}
		h.pass()
		wantExit(t, 0, "", "", append([]string{"create", dir}, asRoot...)...)

		wantExit(t, 0, "Restored", "", "restore", dir, "--data-dir", t.TempDir())
		switch member := append(restore, "--data-dir", t.TempDir()); way {
		case "tenant":
			wantExit(t, 0, "were left out: new", "", member...)
		case "members":
			wantExit(t, 11, `access to: user "new" of tenant "old" (prefix "/p/");`, "", member...)
			wantExit(t, 0, `user "new"`, "", append(member, "--allow-exposed-keys")...)
		case "role": // The new user could read that revision in the old cluster too.
			wantExit(t, 0, `user "new"`, "", member...)
		}

		prefix := append([]string{"restore", dir, "--revision", "3", "--existing", "replace", "--yes"}, asRoot...)
		wantExit(t, 0, "written: 1", "", append(prefix, "--prefix", "/q/")...)
		wantExit(t, 11, `access to: user "new"`, "", append(prefix, "--prefix", "/")...)
		if must(h.root.Get(t.Context(), "/p/secret"))(t).Count > 0 {
			t.Error("the refused restore has written a key")
		}
		wantExit(t, 0, "written: 2", "", append(prefix, "--prefix", "/", "--allow-exposed-keys")...)
	})
}

// A snapshot has no dates of grants, like the data of releases up to 0.5.0.
func TestPrefixRestoreWarnsOfAccessWithoutADate(t *testing.T) {
	t.Parallel()
	restored, dir := newHawser(t, 1, 0), t.TempDir()
	restored.restore(save(t, beginHandover(t, newHawser(t, 1, 0).start().Nodes[0], "role").root), 0)
	endpoint := address(restored.start().Nodes[0])
	asRoot := []string{"--endpoints", endpoint, "--user", "root:root", "--dial-timeout", "1m", "--command-timeout", "1m"}
	revision := commit(t, dial(t, endpoint, "root"), clientv3.OpPut("/p/later", "v")) - 1
	wantExit(t, 0, "", "", append([]string{"create", dir}, asRoot...)...)
	restore := append([]string{"restore", dir, "--revision", fmt.Sprint(revision), "--prefix", "/p/", "--existing", "replace", "--yes"}, asRoot...)
	wantExit(t, 0, fmt.Sprintf(`may have got that access after revision %d: user "old"`, revision), "", restore...)
}
