package simulation

import (
	"strings"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/hawser-kv/hawser/backup/datadir"
	"github.com/hawser-kv/hawser/backup/recovery"
	"github.com/hawser-kv/hawser/internal/risk"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/tests/support/authtext"
)

// copyDisks copies all that some nodes have written, and returns the directories.
func copyDisks(t *testing.T, fs vfs.FS, suffix string, nodes ...*simNode) (dirs []string) {
	for _, n := range nodes {
		if !n.down {
			must(t, n.core.DB.LogData(nil, pebble.Sync))
		}
		must(t, n.copyDisk(fs, n.copyName()+suffix))
		dirs = append(dirs, n.copyName()+suffix)
	}
	return dirs
}

// planFrom returns a closed plan, and its refusal.
func planFrom(t *testing.T, fs vfs.FS, consent risk.Consent, dirs ...string) (*recovery.Plan, error) {
	plan, err := datadir.PlanRecovery(t.Context(), datadir.LocalOn(fs, dirs...), recovery.Options{Consent: consent})
	must(t, err)
	defer func() { must(t, plan.Close()) }()
	return plan.Plan, plan.Check()
}

// Old disks of the first three nodes are a majority of the range and of the meta group. The last disk is that of a
// node which has no range, and knows more.
func TestRecoveryRefusesAMajorityThatIsShownToBeOld(t *testing.T) {
	const outsider, metaVoter = 5, 4
	for name, c := range map[string]struct {
		change  func(*testing.T, *world)
		witness int
		want    string
	}{
		"many writes": {func(t *testing.T, w *world) {
			for range 600 {
				w.put(t, w.nodes[0], "b")
			}
		}, outsider, "the reservation of revision"},
		"a new user": {func(t *testing.T, w *world) {
			done := false
			w.nodes[0].core.Client.ChangeAuth("root", authtext.MustParse("add-user alice"), func(*placementpb.AuthResult, error) { done = true })
			w.until(t, time.Minute, "the user", func() bool { return done })
		}, outsider, "a change of users"},
		"a write to a range that is then idle": {func(t *testing.T, w *world) {
			w.put(t, w.nodes[0], "b")
			w.pass(t, 30*time.Second)
		}, metaVoter, "knows to be committed"},
	} {
		t.Run(name, func(t *testing.T) {
			w, fs := sixNodes(t), vfs.NewMem()
			w.put(t, w.nodes[0], "a")
			old := copyDisks(t, fs, "-old", w.nodes[:3]...)
			c.change(t, w)
			w.pass(t, 2*time.Second)
			last := copyDisks(t, fs, "", w.nodes...)

			if _, err := planFrom(t, fs, risk.Consent{}, last[0], last[1], last[2], last[c.witness]); err != nil {
				t.Errorf("the last disks: %v", err)
			}
			dirs := append(old, last[c.witness])
			_, err := planFrom(t, fs, risk.Consent{}, dirs...)
			if !risk.Needs(err, risk.AllowLostWrites) || !strings.Contains(err.Error(), "older copy") || !strings.Contains(err.Error(), c.want) {
				t.Fatalf("old disks: %v", err)
			}
			plan, err := planFrom(t, fs, risk.Consent{AllowLostWrites: true}, dirs...)
			if err != nil || plan.MetaCurrent || plan.Keys != 1 {
				t.Errorf("with consent: %d keys, current users: %t, %v", plan.Keys, plan.MetaCurrent, err)
			}
		})
	}
}

// This is a known limit, which etcd shares. The two disks are those that a cluster would leave which had never had the second write.
func TestRecoveryCannotSeeAnOldDiskBesideALaggingOne(t *testing.T) {
	w, fs := quiet(t, Options{Seed: 1, Nodes: 3, Shards: 1}), vfs.NewMem()
	copied, lagging := w.nodes[0], w.nodes[1]
	w.awaitVersion(t)
	w.placeSequencer(t, copied)
	w.put(t, copied, "before")
	w.pass(t, time.Second)
	old := copyDisks(t, fs, "-old", copied)
	must(t, lagging.crashFor(time.Hour, deathNoticed))
	w.put(t, copied, "after")
	last := copyDisks(t, fs, "", copied, lagging)
	for dir, want := range map[string]int64{last[0]: 2, old[0]: 1} {
		if plan, err := planFrom(t, fs, risk.Consent{}, dir, last[1]); err != nil || !plan.MetaCurrent || plan.Keys != want {
			t.Errorf("with %s: %d keys, want %d; majority: %t, %v", dir, plan.Keys, want, plan.MetaCurrent, err)
		}
	}
}
