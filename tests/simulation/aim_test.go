package simulation

import (
	"slices"
	"strings"
	"testing"
)

// Strikes must follow cues of every source.
func TestFaultsFollowRareEvents(t *testing.T) {
	t.Parallel()
	const maxSeeds = 60
	missing := []string{"heard: ", "sent: ", "call: ", "Raft: ", "meta Raft: ", "row: range", "row: meta", "log: ", "state: "}
	for seed := uint64(1); seed <= maxSeeds && len(missing) > 0; seed++ {
		c := Case{Seed: seed, Only: true, With: []Feature{aimed, crashes, splits}}
		stats, err := Simulate(c.options())
		if err != nil {
			t.Fatalf("%.3000v\nto see it again: %s", err, c.Command())
		}
		for name, count := range stats.Cues {
			missing = slices.DeleteFunc(missing, func(prefix string) bool { return count.Struck > 0 && strings.HasPrefix(name, prefix) })
		}
	}
	if len(missing) > 0 {
		t.Errorf("none of %d seeds has aimed at %q", maxSeeds, missing)
	}
}

// No node crashes here, so only the audit can notice that the disks lie.
func TestMissingSyncFailsWithoutACrash(t *testing.T) {
	t.Parallel()
	for layout, want := range map[Feature]string{singleNode: "which is synced on 0 disks", noSpares: "but has not synced entry"} {
		opt := Case{Seed: 1, Only: true, With: []Feature{layout}}.options()
		opt.script = func(w *world) error {
			for _, n := range w.nodes {
				n.disk.lies.Store(true)
			}
			return nil
		}
		if stats, err := Simulate(opt); err == nil || !strings.Contains(err.Error(), want) || stats.Crashes > 0 {
			t.Errorf("%s: after %d crashes: %v", layout, stats.Crashes, err)
		}
	}
}
