package simulation

import "testing"

// TestSimulatedSlowPlanning has every scan, planner step and status take up to four ticks, so that
// splits, moves and faults often come between a snapshot and its result. All jobs must still end.
func TestSimulatedSlowPlanning(t *testing.T) {
	const seeds, seedsUnderRace = 2, 1
	simulate(t, func(seed uint64) Options {
		o := sizeOptions(seed)
		o.SlowPlanning = true
		return o
	}, seeds, seedsUnderRace)
}
