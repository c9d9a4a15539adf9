package simulation

import "testing"

// The seeds go on until the phase has met each source, and has lost a change that it had named.
func TestRangesAreRecovered(t *testing.T) {
	wanted := map[sighting]bool{recoveredFromReplica: true, recoveredFromBackup: true, namedLoss: true, relistedAfterRecovery: true}
	if !testing.Short() {
		wanted[recoveredEmpty], wanted[recoveredOverSplit] = true, true
	}
	for seed := uint64(1); len(wanted) > 0; seed++ {
		c := Case{Seed: seed, Only: true, With: []Feature{rangeRecovery, splits}}
		stats, err := Simulate(c.options())
		if err != nil {
			t.Fatalf("%.3000v\nto see it again: %s", err, c.Command())
		}
		for what := range wanted {
			if stats.Sightings[what] > 0 {
				delete(wanted, what)
			} else if seed == 60 {
				t.Fatalf("no seed has a %s", sightingNames[what])
			}
		}
	}
}
