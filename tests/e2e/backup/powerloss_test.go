package backup

import (
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/hawser-kv/hawser/cmd/config"
	"github.com/hawser-kv/hawser/tests/compat"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

const putsAfterPowerLoss = 20

// losePower stops all members while "/z" is active, and writes to the other range once the survivors are back.
// It returns the survivor that has both ranges.
func losePower(t *testing.T) (*partialLoss, *testcluster.Node) {
	l := startPartialLoss(t, 1<<30)
	l.put("/z")
	l.awaitCuts()
	l.killVictims()
	l.restartSurvivors()
	l.putElsewhere(putsAfterPowerLoss)
	for _, n := range l.survivors {
		if core := n.Inside().Core(); core.Router.Directory().Lookup([]byte("/z")).HasVoterOn(core.NodeID) {
			testcluster.Wait(t, func() string { return "the puts" }, func() bool {
				resolved, _ := core.Ranges.Readers.Resolved(1)
				return resolved >= l.revision
			})
			return l, n
		}
	}
	t.Fatal("no survivor has both ranges")
	return nil, nil
}

func wantPuts(t *testing.T, n *testcluster.Node, want int64) {
	t.Helper()
	if got := must(n.Client().Get(t.Context(), "/a/", clientv3.WithPrefix()))(t).Count; got != want {
		t.Errorf("%d puts are left, want %d", got, want)
	}
}

func saveCommand(t *testing.T, wantCode int, endpoint string, flags ...string) (path, output string) {
	t.Helper()
	path = filepath.Join(t.TempDir(), "snapshot.db")
	args := append([]string{"snapshot", "save", path, "--endpoints", endpoint, "--dial-timeout", "1m"}, flags...)
	cmd := exec.CommandContext(t.Context(), compat.HawserBinary(t), args...)
	out, _ := cmd.CombinedOutput() // The exit code tells.
	if cmd.ProcessState.ExitCode() != wantCode {
		t.Errorf("%q: exit code %d, want %d\n%s", args, cmd.ProcessState.ExitCode(), wantCode, out)
	}
	if left := must(filepath.Glob(path + "*"))(t); wantCode != 0 && len(left) > 0 {
		t.Errorf("a failed save has left %q", left)
	}
	return path, string(out)
}

func TestWritesAfterAPowerLossAreNotDroppedUnasked(t *testing.T) {
	if testing.Short() {
		t.Skip("make test-long runs it")
	}
	t.Parallel()
	l, whole := losePower(t)
	choice := []string{"20 changes", "--keep-newest", "--allow-lost-writes"}
	wantChoice := func(text string) {
		t.Helper()
		for _, part := range choice {
			if !strings.Contains(text, part) {
				t.Errorf("no %q in:\n%s", part, text)
			}
		}
	}
	outcomes := map[string]int64{"--keep-newest": putsAfterPowerLoss, "--allow-lost-writes": 0}

	proxy := testcluster.StartProxy(t, testcluster.Options{}, l.PeerURL(0), l.PeerURL(1), l.PeerURL(2), l.PeerURL(3), l.PeerURL(4))
	wantAdviceToRecover(t, whole.Client(), append(choice, "hawser snapshot save")...)
	_, refusal := saveCommand(t, 11, proxy.ClientAddr())
	wantChoice(refusal)
	for flag, endpoint := range map[string]string{"--keep-newest": proxy.ClientAddr(), "--allow-lost-writes": address(whole)} {
		if path, _ := saveCommand(t, 0, endpoint, flag); !t.Failed() {
			h := newHawser(t, 1, 0)
			h.restore(path, 0)
			wantPuts(t, h.start().Nodes[0], outcomes[flag])
		}
	}

	var dirs []string
	for _, n := range l.survivors {
		n.Kill()
		dirs = append(dirs, n.Dir())
	}
	whole.Reconfigure(func(c *config.Config) {
		c.ForceNewCluster, c.ElectionTimeout, c.HeartbeatInterval = true, 200*time.Millisecond, 20*time.Millisecond
	})
	wantRefusal(t, whole, choice...)

	_, refusal = recoverText(t, 11, append([]string{"apply", "--data-dir", t.TempDir()}, dirs...)...)
	wantChoice(refusal)
	shown, _ := recoverText(t, 11, append([]string{"plan"}, dirs...)...)
	wantChoice(shown)
	if plan := recoverJSON(t, 11, append([]string{"plan"}, dirs...)...); plan.Ready || len(plan.Risks) != 1 || plan.Risks[0].Flag != "allow-lost-writes" {
		t.Errorf("the plan is %+v", plan)
	}
	for flag, puts := range outcomes {
		if plan := recoverJSON(t, 0, append([]string{"apply", flag, "--data-dir", t.TempDir()}, dirs...)...); plan.Keys != 1+puts {
			t.Errorf("%s keeps %d keys, want %d", flag, plan.Keys, 1+puts)
		}
	}

	whole.Reconfigure(func(c *config.Config) { c.Force.KeepNewest = true })
	whole.Restart()
	wantPuts(t, whole, putsAfterPowerLoss)
}

func TestTwoRecoveriesOfOneDirectoryRepeatNoRevision(t *testing.T) {
	t.Parallel()
	cluster := startCluster(t, 2, testcluster.Options{Configure: quickElections})
	survivor := cluster.Nodes[0]
	highest := commit(t, survivor.Client(), clientv3.OpPut("k", "lost"))
	cluster.Each((*testcluster.Node).Kill)
	wantAbove := func(what string, n *testcluster.Node) {
		revision := commit(t, n.Client(), clientv3.OpPut("k", what))
		if revision <= highest {
			t.Errorf("%s assigns revision %d, and %d was assigned before", what, revision, highest)
		}
		highest = revision
	}
	for _, what := range []string{"the first recovery", "the second recovery"} {
		n := testcluster.NewCluster(t, 1, testcluster.Options{}).Nodes[0]
		recoverText(t, 0, "apply", survivor.Dir(), "--data-dir", n.Dir())
		n.Restart()
		wantAbove(what, n)
	}
	survivor.Reconfigure(func(c *config.Config) { c.ForceNewCluster = true })
	survivor.Restart()
	wantAbove("the forced cluster", survivor)
}
