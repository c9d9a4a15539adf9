package helm

import (
	"context"
	"errors"
	"maps"
	"net/http"
	"reflect"
	"slices"
	"strings"
	"testing"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/hawser-kv/hawser/proto/adminpb"
)

func TestOnKubernetes(t *testing.T) {
	requireTools(t)
	c := startCluster(t)
	t.Run("objects are accepted", func(t *testing.T) { testObjectsAreAccepted(t, c) })
	for name, test := range map[string]func(*testing.T, *cluster){
		"life with TLS": testLifeWithTLS, "one member with a password": testOneMemberWithPassword, "restore from a backup": testRestoreFromBackup,
		"prepare before the installation": testPrepareBeforeTheInstallation, "nodes without zones": testNodesWithoutZones,
		"authentication without the hook": testAuthenticationWithoutTheHook,
	} {
		t.Run(name, func(t *testing.T) { t.Parallel(); test(t, c) })
	}
}

func wantError(t *testing.T, err error, text string) {
	t.Helper()
	if err == nil || !strings.Contains(err.Error(), text) {
		t.Fatalf("want an error with %q, got %v", text, err)
	}
}

func wantEqual[T any](t *testing.T, what string, got, want T) {
	t.Helper()
	if !reflect.DeepEqual(got, want) {
		t.Fatalf("%s: %v, want %v", what, got, want)
	}
}

func wantNoneOf[T comparable](t *testing.T, what string, got, old []T) {
	t.Helper()
	if slices.ContainsFunc(got, func(v T) bool { return slices.Contains(old, v) }) {
		t.Fatalf("%s: %v, want none of %v", what, got, old)
	}
}

func get(ctx context.Context, c *clientv3.Client) error {
	_, err := c.Get(ctx, "key")
	return err
}

func testLifeWithTLS(t *testing.T, c *cluster) {
	r := newRelease(t, c, "secure", "tls.enabled=true", "auth.enabled=true", "proxy.replicaCount=1", "topology.required=true", "settings.replicas=3")
	generated := func() (all []map[string]string) {
		for _, suffix := range []string{"-token", "-root", "-client-ca", "-peer-ca", "-server-tls", "-peer-tls", "-root-tls"} {
			all = append(all, r.secret(suffix))
		}
		return all
	}

	r.step("install")
	r.upgrade()
	founders, processes, secrets, status := r.awaitMembers(3), r.processes(), generated(), r.status()
	var placed []string
	for _, n := range status.Nodes {
		placed = append(placed, n.Zone)
	}
	wantEqual(t, "zones", slices.Sorted(slices.Values(placed)), zones)
	wantEqual(t, "the setting replicas", status.Settings.GetReplicas(), 3)
	wrong := r.config(prefix)
	wrong.Password = "wrong"
	wantError(t, withClient(t.Context(), wrong, get), "authentication failed")
	for _, key := range []string{"/written/2", "/written/4", "/written/6", "/written/8"} {
		r.do(prefix, func(ctx context.Context, c *clientv3.Client) error {
			_, err := adminpb.NewAdminClient(c.ActiveConnection()).SplitRange(ctx, &adminpb.SplitRangeRequest{At: &adminpb.SplitRangeRequest_Key{Key: []byte(key)}})
			return err
		})
	}
	w := startWriter(r, prefix, prefix+"-proxy")
	w.verify()

	r.step("3 to 5")
	r.upgrade("replicaCount=5")
	wantEqual(t, "members when Helm returns", len(r.status().Nodes), 5)
	grown := r.awaitMembers(5)
	w.verify()

	r.step("5 to 3")
	r.upgrade("replicaCount=3")
	wantEqual(t, "members", r.awaitMembers(3), founders)
	w.verify()

	r.step("roll back to 5, with the old volumes")
	check(t, r.helm("rollback", releaseName))
	wantNoneOf(t, "returned members", r.awaitMembers(5)[3:], grown)
	w.verify()

	r.step("an upgrade fails after it has removed members, one of them rejoins, and it is repeated")
	wantError(t, r.tryUpgrade("resources.limits.cpu=1m"), "must be less than or equal to cpu limit")
	wantEqual(t, "members", len(r.status().Nodes), 3)
	r.crash(r.pods()[3])
	await(t, func() error {
		if pods := r.pods(); len(pods) < 5 || !pods[3].ready() {
			return errors.New("the pod has not rejoined")
		}
		return nil
	})
	r.upgrade()
	r.wantInHookLog(2, prefix+"-3")
	wantEqual(t, "members", r.awaitMembers(3), founders)
	wantEqual(t, "processes after scaling", r.processes(), processes)
	w.verify()

	r.step("the first pod loses its disk")
	r.deleteClaim(0)
	r.crash(r.pods()[0])
	members := r.awaitMembers(3)
	wantNoneOf(t, "the replacement", members[:1], founders)
	wantEqual(t, "the other members", members[1:], founders[1:])
	w.verify()

	r.step("upgrades that are refused")
	processes = r.processes()
	wantError(t, r.tryUpgrade("replicaCount=1", "settings.repair-after=soon"), "-hook")
	wantError(t, r.tryUpgrade("tls.enabled=false"), "would no longer reach each other")
	wantError(t, r.tryUpgrade("replicaCount=1", "persistence.size=20Gi"), "cannot change persistence")
	r.hold(prefix + "-0")
	r.crash(r.pods()[0])
	await(t, func() error {
		if r.status().FailuresSurvived > 0 {
			return errors.New("the crash is not noticed")
		}
		return nil
	})
	wantError(t, r.tryUpgrade("hooks.timeoutSeconds=4", "podAnnotations.new=template"), "-hook")
	r.wantInHookLog(1, "restarting another member would cause an outage")
	wantError(t, r.tryUpgrade("hooks.timeoutSeconds=4", "replicaCount=2"), "-hook")
	r.wantInHookLog(1, "no member is removed")
	r.hold("")
	wantEqual(t, "members", r.awaitMembers(3), members)
	wantEqual(t, "processes", r.processes()[1:], processes[1:])

	r.step("a rolling update")
	processes, r.values = r.processes(), append(r.values, "podAnnotations.new=template")
	whileBehind, upgraded := r.isolateNext(prefix+"-2"), make(chan error, 1)
	go func() { upgraded <- r.tryUpgrade() }()
	whileBehind(func() {
		pods := r.pods()
		wantEqual(t, "ready pods while the first new one is behind", []bool{pods[0].ready(), pods[1].ready(), pods[2].ready()}, []bool{true, true, false})
		wantEqual(t, "processes", r.processes()[:2], processes[:2])
	})
	unready := r.awaitPods(3)
	check(t, <-upgraded)
	wantEqual(t, "pods that were unready at once", unready, 1)
	wantNoneOf(t, "processes", r.processes(), processes)
	wantEqual(t, "members", r.awaitMembers(3), members)
	w.verify()

	r.step("all pods restart on new addresses")
	addresses := func() (all []string) {
		for _, p := range r.pods() {
			all = append(all, p.Status.PodIP)
		}
		return all
	}
	before := addresses()
	r.crash(r.pods()...)
	wantEqual(t, "members", r.awaitMembers(3), members)
	wantNoneOf(t, "addresses", addresses(), before)
	w.verify()
	wantEqual(t, "the cluster", r.status().ClusterId, status.ClusterId)
	if !slices.EqualFunc(generated(), secrets, maps.Equal) {
		t.Fatal("a generated Secret has changed")
	}

	r.step("the disruption budget allows one eviction")
	evict := func(p pod) error {
		return c.call(http.MethodPost, p.Metadata.path("pods")+"/eviction", object{
			"apiVersion": "policy/v1", "kind": "Eviction", "metadata": object{"name": p.Metadata.Name},
		}, nil)
	}
	pods := r.pods()
	await(t, func() error { return evict(pods[1]) })
	wantError(t, evict(pods[2]), "disruption budget")
	r.awaitMembers(3)

	r.step("a new password, and another name in the certificate")
	w.stop()
	r.createSecret("own", object{"password": "a:$(b) c"})
	r.upgrade("auth.existingSecret=own", "tls.extraDNSNames={db.example}")
	r.awaitPods(3)
	cfg := r.config(prefix)
	if err := withClient(t.Context(), cfg, get); !errors.Is(err, rpctypes.ErrAuthFailed) {
		t.Fatalf("the old password: %v", err)
	}
	cfg.Password = "a:$(b) c"
	check(t, withClient(t.Context(), cfg, get))
	for i, now := range generated() {
		wantEqual(t, "only the server certificate is new", maps.Equal(now, secrets[i]), i != 4)
	}
}

// No hook runs after a loss of all volumes, and at an installation it runs after the pods are ready.
func testAuthenticationWithoutTheHook(t *testing.T, c *cluster) {
	r := newRelease(t, c, "unhooked", "auth.enabled=true", "proxy.replicaCount=1")
	wantLogins := func() {
		r.awaitPods(3)
		for _, host := range []string{prefix, prefix + "-proxy"} {
			anonymous := r.config(host)
			anonymous.Username, anonymous.Password = "", ""
			await(t, func() error {
				err := withClient(t.Context(), anonymous, get)
				if err == nil {
					t.Fatalf("%s serves a client without a login", host)
				}
				if errors.Is(err, rpctypes.ErrUserEmpty) {
					return nil
				}
				return err
			})
			r.do(host, get)
		}
	}

	r.step("install")
	check(t, r.helm("install", "--no-hooks", "--disable-openapi-validation", releaseName, chart, "--set", strings.Join(r.values, ",")))
	wantLogins()
	members := r.awaitMembers(3)

	r.step("lose every volume")
	for ordinal := range members {
		r.deleteClaim(ordinal)
	}
	r.crash(r.pods()...)
	wantLogins()
	wantNoneOf(t, "members", r.awaitMembers(3), members)
	r.uninstall()
}

func testOneMemberWithPassword(t *testing.T, c *cluster) {
	r := newRelease(t, c, "plain", "replicaCount=1")

	r.step("install")
	r.upgrade()
	first, clusterID := r.awaitMembers(1), r.status().ClusterId
	anonymous := r.config(prefix)

	r.step("enable authentication")
	r.upgrade("auth.enabled=true")
	r.awaitMembers(1)
	processes := r.processes()
	wantError(t, withClient(t.Context(), anonymous, get), "user name is empty")
	w := startWriter(r, prefix)
	w.verify()

	r.step("kubectl scale starts no second cluster")
	scale := func(replicas int) {
		check(t, c.call(http.MethodPatch, "/apis/apps/v1/namespaces/plain/statefulsets/"+prefix+"/scale", object{"spec": object{"replicas": replicas}}, nil))
	}
	scale(2)
	r.awaitRestart(1)
	scale(1)
	r.awaitPods(1)

	r.step("uninstall, and install again")
	wantEqual(t, "processes", r.processes(), processes)
	r.uninstall()
	r.upgrade()
	wantEqual(t, "members", r.awaitMembers(1), first)
	w.verify()

	r.step("1 to 3")
	processes = r.processes()
	r.upgrade("replicaCount=3")
	r.awaitMembers(3)
	w.verify()

	r.step("roll back an upgrade that failed after it had removed members")
	wantError(t, r.tryUpgrade("replicaCount=1", "resources.limits.cpu=1m"), "cpu limit")
	wantEqual(t, "members", len(r.status().Nodes), 1)
	r.crash(r.pods()[1:]...)
	check(t, r.helm("rollback", releaseName))
	r.awaitMembers(3)

	r.step("3 to 1")
	r.upgrade("replicaCount=1")
	wantEqual(t, "members", r.awaitMembers(1), first)
	wantEqual(t, "processes", r.processes(), processes)
	r.crash(r.pods()...)
	wantEqual(t, "members after a restart", r.awaitMembers(1), first)
	w.verify()

	r.step("1 to 3, with the old volumes")
	r.upgrade("replicaCount=3")
	members := r.awaitMembers(3)
	w.verify()

	r.step("roll back an update whose pod cannot start")
	processes = r.processes()
	// Whether the hook sees the pod fail is a matter of timing.
	_ = r.tryUpgrade("extraArgs={--no-such-flag}", "hooks.timeoutSeconds=5")
	r.awaitRestart(2)
	check(t, r.helm("rollback", releaseName))
	wantEqual(t, "members", r.awaitMembers(3), members)
	wantEqual(t, "processes", r.processes()[:2], processes[:2])
	w.verify()
	wantEqual(t, "the cluster", r.status().ClusterId, clusterID)
	w.stop()
	r.uninstall()
}
