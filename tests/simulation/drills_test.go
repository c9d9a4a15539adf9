package simulation

import (
	"slices"
	"testing"
)

// A change of the product or the harness must not leave the drills without their states. Most seeds reach each.
func TestDrillsReachTheirStates(t *testing.T) {
	const maxSeeds = 12
	missing := []sighting{
		witnessesAfterHeavyLoad, readOutsideScope, readOfRemoteStraggler, recoveryWithPartialCuts,
		rehearsalDropsChanges, crashOverDeposit, sessionEndsOverDeposit, depositAtRegistration,
	}
	for seed := uint64(1); seed <= maxSeeds && len(missing) > 0; seed++ {
		c := Case{Seed: seed, Only: true, With: []Feature{drills}}
		stats, err := Simulate(c.options())
		if err != nil {
			t.Fatalf("%.3000v\nto see it again: %s", err, c.Command())
		}
		missing = slices.DeleteFunc(missing, func(s sighting) bool { return stats.Sightings[s] > 0 })
	}
	for _, s := range missing {
		t.Errorf("none of %d seeds has reached: %s", maxSeeds, sightingNames[s])
	}
}
