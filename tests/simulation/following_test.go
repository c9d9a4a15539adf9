package simulation

import "testing"

const (
	followSeeds          = 6
	followSeedsUnderRace = 2
)

// followOptions have moves in half of the seeds, merges in most, and in some proxies, automatic
// splits or changes of members.
func followOptions(seed uint64) Options {
	o := withProxies(clusterOptions)(seed)
	o.Merges = seed%3 > 0
	switch {
	case seed%8 == 6:
		o = sizeOptions(seed)
	case seed%8 == 3:
		o = memberOptions(seed)
	case seed%2 == 0:
		o = moveOptions(seed)
	}
	if o.Moves == 0 {
		o.Rare *= 3 // Loads need time between faults, as moves do.
	}
	if directedSeed(seed) { // These are small, because every test run has them.
		if o.Nodes = min(o.Nodes, 3); o.Moves > 0 {
			o.Nodes = 4
		}
	}
	o.Splits, o.Rests = 4, o.Rests && seed%3 == 0
	o.Follow, o.script, o.Steps = true, followAndPromote, 1000
	o.MaxVersion, o.Wipes, o.Auth, o.Leases, o.Crowd = 0, false, false, true, 0
	return o
}

// TestSimulatedFollowing has a cluster load, follow and replace a source, under all faults.
func TestSimulatedFollowing(t *testing.T) {
	total, whole := simulate(t, followOptions, followSeeds, followSeedsUnderRace)
	for e := range followEvents {
		if whole && total.Following[e] == 0 {
			t.Errorf("no seed had a %s", e)
		}
	}
}
