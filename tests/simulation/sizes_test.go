package simulation

import "testing"

const (
	sizeSeeds          = 6
	sizeSeedsUnderRace = 2
)

// sizeOptions are those of a world with moves in which the planner also splits and merges ranges.
func sizeOptions(seed uint64) Options {
	o := moveOptions(seed)
	o.Sizes, o.Splits = true, 4
	return o
}

// TestSimulatedAutomaticSplits mixes the planner's own splits and merges with all other jobs and
// faults, and with crashes at each step of such a split.
func TestSimulatedAutomaticSplits(t *testing.T) {
	s, whole := simulate(t, sizeOptions, sizeSeeds, sizeSeedsUnderRace)
	if !whole {
		return
	}
	if s.AutomaticSplitsUnderFaults == 0 {
		t.Error("no seed had an automatic split under faults")
	}
	if number(t, "HAWSER_SIM_SEEDS", 0) < seedsForAllSteps {
		return
	}
	if s.AutomaticMerges == 0 || s.ManualBoundaries == 0 {
		t.Errorf("the seeds had %d automatic merges, and %d manual boundaries to keep", s.AutomaticMerges, s.ManualBoundaries)
	}
	for step := range splitSteps {
		if s.SplitCrashes[step] == 0 {
			t.Errorf("no seed had a crash at an automatic split's %s", step)
		}
	}
}
