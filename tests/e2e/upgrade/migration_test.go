package upgrade

import (
	"context"
	"fmt"
	"os/exec"
	"slices"
	"strings"
	"syscall"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/tests/compat"
	"github.com/hawser-kv/hawser/tests/support/ports"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

// oldRelease is the commit of the last release that serves below cluster version 7.
const oldRelease = "0397d25"

// oldClusters are the fixtures of several nodes that need a migration.
func oldClusters() []fixture {
	return slices.DeleteFunc(slices.Clone(fixtures), func(f fixture) bool { return f.nodes == 1 || f.version >= placementpb.MinVersion })
}

// awaitMigrated waits until all members say that they and the cluster are at the lowest version of this release.
func awaitMigrated(t *testing.T, endpoint string) {
	t.Helper()
	awaitVersion(t, endpoint, placementpb.MinVersion)
}

// awaitVersion waits until all members say that they and the cluster are at a version.
func awaitVersion(t *testing.T, endpoint string, version placementpb.Version) {
	t.Helper()
	var out string
	testcluster.Wait(t, func() string { return fmt.Sprintf("version %d:\n%s", version, out) }, func() bool {
		out, _ = hawser(t, endpoint, "upgrade", "status", "-o", "json")
		members := strings.Count(out, `"data_version"`)
		return strings.Contains(out, fmt.Sprint(`"cluster_version": `, version)) && members > 0 && strings.Count(out, fmt.Sprint(`"data_version": `, version)) == members
	})
}

// launchAllBut starts the nodes of a fixture but one, and waits until they serve.
func (f fixture) launchAllBut(t *testing.T, absent int, binary, dir string) *servers {
	s := newServers(t)
	for n := 1; n <= f.nodes; n++ {
		if n != absent {
			s.launch(t, binary, dir, f.flags(n), ports.Loopback(t))
		}
	}
	s.await(t)
	return s
}

// wantRefusal runs this release in dir, and requires that it fails with a text.
func wantRefusal(t *testing.T, dir, text string, args ...string) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	clientURL := "http://" + ports.Loopback(t)
	cmd := exec.CommandContext(ctx, compat.HawserBinary(t), append(args, "--listen-client-urls", clientURL)...)
	cmd.Dir, cmd.Env = dir, []string{}
	if out, _ := cmd.CombinedOutput(); cmd.ProcessState.ExitCode() != 1 || !strings.Contains(string(out), text) {
		t.Fatalf("%s, want exit code 1 and %q:\n%s", cmd.ProcessState, text, out)
	}
}

func TestMemberThatMissesTheMigrationReturns(t *testing.T) {
	for i, f := range oldClusters() {
		t.Run(f.name(), func(t *testing.T) {
			dir, absent := unpack(t, f.file(".zip")), 1+i%f.nodes
			s := f.launchAllBut(t, absent, compat.HawserBinary(t), dir)
			f.verify(t, s)
			// A value that is compressed, and a transaction over all ranges, in formats that the absent member lacked.
			c, large := f.root(t, s.endpoints[0]), strings.Repeat("while absent ", 10_000)
			must(t)(c.Txn(t.Context()).Then(clientv3.OpPut("+first", large), clientv3.OpPut("~last", large)).Commit())

			s.launch(t, compat.HawserBinary(t), dir, f.flags(absent), ports.Loopback(t))
			s.await(t)
			f.verify(t, s)
			awaitMigrated(t, s.endpoints[0])
			got, err := f.root(t, s.endpoints[f.nodes-1]).Get(t.Context(), "~last")
			if check(t, err); len(got.Kvs) != 1 || string(got.Kvs[0].Value) != large {
				t.Errorf("the returned member has %d keys of the write that it missed", len(got.Kvs))
			}
		})
	}
}

// The old release runs the fixtures at their old versions. One member alone tries this release, and the operator follows its advice.
func TestMixedStartBelowVersion7IsRefused(t *testing.T) {
	for _, f := range oldClusters() {
		t.Run(f.name(), func(t *testing.T) {
			old, dir := releasedBinary(t, oldRelease), unpack(t, f.file(".zip"))
			s := f.launchAllBut(t, 1, old, dir)
			wantRefusal(t, dir, "stop all members, then start each with this release", f.flags(1)...)
			f.verify(t, s)
			s.stop(syscall.SIGTERM)
			f.verify(t, f.start(t, compat.HawserBinary(t), dir))
		})
	}
}

// version6Cluster has three members.
var version6Cluster = fixture{"2975f40", 3, true, 6, ""}

func TestMixedStartOfNewServersBelowVersion7(t *testing.T) {
	f := version6Cluster
	dir := unpack(t, f.file(".zip"))
	s := newServers(t)
	for n := 1; n <= f.nodes; n++ {
		s.launch(t, releasedBinary(t, oldRelease), dir, append(f.flags(n), "--initial-cluster-token", "own", "--accept-joins", "--accept-proxies"), ports.Loopback(t))
	}
	s.await(t)
	joiner := []string{"--initial-cluster-token", "own", "--name", "n4", "--data-dir", "n4", "--listen-peer-urls", peerURL(4), "--initial-advertise-peer-urls", peerURL(4)}
	wantRefusal(t, dir, "stop all members", append(joiner, "--join", peerURL(1))...)
	wantRefusal(t, dir, "upgrade the members first", "proxy", "--join", peerURL(1), "--heartbeat-interval", "10", "--election-timeout", "100")
	members, err := f.root(t, s.endpoints[0]).MemberList(t.Context())
	if check(t, err); len(members.Members) != f.nodes {
		t.Errorf("the members are %v", members.Members)
	}
}

// A member that starts first cannot know what the others will run. It must not raise their version.
func TestMixedStartAfterAMemberHasMigrated(t *testing.T) {
	f := version6Cluster
	old, current, dir := releasedBinary(t, oldRelease), compat.HawserBinary(t), unpack(t, f.file(".zip"))
	first := newServers(t)
	first.launch(t, current, dir, f.flags(1), ports.Loopback(t))
	first.awaitLog(t, "migrated the data directory")
	s := f.launchAllBut(t, 1, old, dir)
	first.awaitLog(t, "stop all members")
	if err := first.processes[0].Wait(); err == nil {
		t.Error("the member has exited with 0")
	}
	status, err := adminpb.NewAdminClient(f.root(t, s.endpoints[0]).ActiveConnection()).UpgradeStatus(t.Context(), &adminpb.UpgradeStatusRequest{})
	if check(t, err); status.ClusterVersion != uint32(f.version) {
		t.Errorf("the cluster version is %d", status.ClusterVersion)
	}
	s.stop(syscall.SIGTERM)
	f.verify(t, f.start(t, current, dir))
}

// The member that has missed the migration comes back with the old release. The others go on without it until it is upgraded.
func TestMixedStartAfterTheClusterHasMigrated(t *testing.T) {
	f := version6Cluster
	current, dir := compat.HawserBinary(t), unpack(t, f.file(".zip"))
	s, stale := f.launchAllBut(t, 3, current, dir), newServers(t)
	stale.launch(t, releasedBinary(t, oldRelease), dir, f.flags(3), ports.Loopback(t))
	s.awaitLog(t, "runs a release before 0.9.0")
	f.verify(t, s)
	stale.stop(syscall.SIGKILL)
	s.launch(t, current, dir, f.flags(3), ports.Loopback(t))
	s.await(t)
	f.verify(t, s)
	awaitMigrated(t, s.endpoints[0])
}

// The first quorum has a founder of the earlier release. Whichever release gets the sequencer, the cluster begins at version 7.
func TestMixedStartOfANewCluster(t *testing.T) {
	old, current := releasedBinary(t, latestRelease), compat.HawserBinary(t)
	for _, tc := range []struct {
		earlier int
		// slow is the release that is slow to stand for election.
		slow string
	}{{1, current}, {2, current}, {1, old}} {
		f, dir, s := fixture{nodes: 3}, testcluster.Dir(t), newServers(t)
		for n := 1; n <= f.nodes; n++ {
			binary, flags := current, f.flags(n)
			if n <= tc.earlier {
				binary = old
			}
			if binary == tc.slow {
				flags = append(flags, "--election-timeout", "10000")
			}
			s.launch(t, binary, dir, flags, ports.Loopback(t))
			if n > 1 {
				s.await(t)
			}
		}
		for _, endpoint := range s.endpoints {
			must(t)(connect(t, "", "", endpoint).Put(t.Context(), "key", endpoint))
		}
		if out, _ := hawser(t, s.endpoints[f.nodes-1], "upgrade", "status"); !strings.Contains(out, "The cluster version is 7.") {
			t.Errorf("%+v:\n%s", tc, out)
		}
		s.stop(syscall.SIGKILL)
	}
}
