package simulation

import "testing"

// The fault finds its task by the stack, which a change of the task's start could hide. The deletion would then be
// written out before the watchers begin.
func TestSlowWorkHoldsADeletion(t *testing.T) {
	held := 0
	for seed := uint64(1); seed <= 3; seed++ {
		stats, err := Simulate(Case{Seed: seed, Only: true, With: []Feature{slowTasks, spareNodes, proxies, splits}}.options())
		must(t, err)
		held += stats.Sightings[heldDeletion]
	}
	if held == 0 {
		t.Error("no deletion was still pending when the watchers had the events before it")
	}
}
