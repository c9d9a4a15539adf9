package upgrade

import (
	"fmt"
	"strings"
	"syscall"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/tests/compat"
	"github.com/hawser-kv/hawser/tests/support/ports"
	"github.com/hawser-kv/hawser/tests/support/processes"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

// exitLogBytes is enough of the end of a log to hold the cause of an exit.
const exitLogBytes = 1000

// refuses starts a stopped server with a binary, and requires that it exits with a text.
func (r *rolling) refuses(m *processes.Member, binary, text string) {
	r.t.Helper()
	r.install(binary)
	check(r.t, m.Start())
	code, err := m.AwaitExit(r.t.Context())
	if check(r.t, err); code != 1 || !strings.Contains(m.Log(exitLogBytes), text) {
		r.t.Fatalf("%s: exit code %d, want 1 and %q:\n%s", m.Name, code, text, m.Log(exitLogBytes))
	}
}

func TestMemberThatJoinsBeforeTheRaiseCanRollBack(t *testing.T) {
	old, current := releasedBinary(t, latestRelease), compat.HawserBinary(t)
	r := startQuiet(t, old, 1)
	r.restart(r.Members[0], current)
	m, err := r.NewMember()
	check(t, err)
	added, err := connect(t, "root", rootPassword, r.endpoints[0]).MemberAdd(t.Context(), []string{m.PeerURL()})
	check(t, err)
	check(t, m.Join(added.Members))
	check(t, r.Await(t.Context(), m))
	for _, binary := range []string{old, current} {
		r.restart(m, binary)
		check(t, r.Await(t.Context(), m))
	}
	r.finish()
	check(t, m.Terminate(t.Context()))
	r.refuses(m, old, "newer release")
}

func TestEarlierReleaseAdministersAndFollowsANewCluster(t *testing.T) {
	old, node := releasedBinary(t, latestRelease), fixture{nodes: 1, leasesAndAuth: true}
	source, standby := node.start(t, compat.HawserBinary(t), testcluster.Dir(t)), node.start(t, old, testcluster.Dir(t))
	enableAuth(t, connect(t, "", "", source.endpoints[0]))
	run := func(endpoint, text string, args ...string) {
		t.Helper()
		if out, code := command(t, old, append(args, asRoot(endpoint)...)...); code != 0 || !strings.Contains(out, text) {
			t.Fatalf("%s: exit code %d, want 0 and %q:\n%s", args[:2], code, text, out)
		}
	}
	run(source.endpoints[0], "already 8", "upgrade", "finish")
	run(source.endpoints[0], "healthy", "cluster", "status")
	run(standby.endpoints[0], "", "follow", "start", "--source", source.endpoints[0], "--source-user", "root:"+rootPassword, "--wait")
	must(t)(connect(t, "root", rootPassword, source.endpoints[0]).Put(t.Context(), "key", "value"))
	reader := connect(t, "root", rootPassword, standby.endpoints[0])
	testcluster.Wait(t, func() string { return "the copy" }, func() bool {
		got, err := reader.Get(t.Context(), "key", clientv3.WithSerializable())
		return err == nil && got.Count == 1
	})
}

func TestStandbyFinishesItsUpgrade(t *testing.T) {
	f := followerFixture{commit: latestRelease, source: "127.0.8.7:12379"}
	source, standby := f.start(t, compat.HawserBinary(t), unpack(t, f.file(".zip")))
	for _, s := range []*servers{standby, source} {
		succeed(t, s.endpoints[0], "upgrade", "finish")
		awaitVersion(t, s.endpoints[0], placementpb.MaxVersion)
	}
	must(t)(connect(t, "root", rootPassword, source.endpoints[0]).Put(t.Context(), "/later", "after the upgrade"))
	reader := f.reader(t, standby.endpoints[0])
	testcluster.Wait(t, func() string { return "the copy" }, func() bool { return strings.Contains(describeCopy(t, reader), "/later") })
}

// The founders of this release have begun at the newest version by then.
func TestLateFounderOfTheEarlierReleaseIsToldToUpgrade(t *testing.T) {
	f, dir, current := fixture{nodes: 3}, testcluster.Dir(t), compat.HawserBinary(t)
	s, late := f.launchAllBut(t, 3, current, dir), newServers(t)
	late.launch(t, releasedBinary(t, latestRelease), dir, f.flags(3), ports.Loopback(t))
	late.awaitLog(t, "this release") // It supports no such version, or knows no such format.
	if err := late.processes[0].Wait(); err == nil {
		t.Error("the founder has exited with 0")
	}
	late.stop(syscall.SIGKILL)
	s.launch(t, current, dir, f.flags(3), ports.Loopback(t))
	s.await(t)
	awaitVersion(t, s.endpoints[0], placementpb.MaxVersion)
}

// finish raises the cluster version, as soon as the first member is connected to all others again.
func (r *rolling) finish() {
	r.t.Helper()
	r.awaitOutput("Run 'hawser upgrade finish'", "upgrade", "status")
	r.expect(0, "from 7 to 8", "upgrade", "finish")
	awaitVersion(r.t, r.endpoints[0], placementpb.MaxVersion)
}

// awaitOutput repeats a command against the first member until it prints a text.
func (r *rolling) awaitOutput(text string, args ...string) {
	r.t.Helper()
	var out string
	testcluster.Wait(r.t, func() string { return fmt.Sprintf("%q in:\n%s", text, out) }, func() bool {
		out, _ = hawser(r.t, r.endpoints[0], args...)
		return strings.Contains(out, text)
	})
}
