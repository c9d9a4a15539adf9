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
// faults, and with crashes at random steps of such a split.
func TestSimulatedAutomaticSplits(t *testing.T) {
	s, whole := simulate(t, sizeOptions, sizeSeeds, sizeSeedsUnderRace)
	if whole && s.AutomaticSplitsUnderFaults == 0 {
		t.Error("no seed had an automatic split under faults")
	}
}
