package simulation

import "testing"

const (
	divergenceSeeds          = 4
	divergenceSeedsUnderRace = 1
)

func divergenceOptions(seed uint64) Options {
	o := moveOptions(seed)
	o.Diverge, o.Auth = true, false
	return o
}

// TestSimulatedDivergence changes data on one node, under all faults and between moves. The periodic
// check must find it and blame no other replica, and the planner must repair it.
func TestSimulatedDivergence(t *testing.T) {
	s, whole := simulate(t, divergenceOptions, divergenceSeeds, divergenceSeedsUnderRace)
	t.Logf("%+v", s.Divergence)
	if d := s.Divergence; whole && (d.Repaired == 0 || d.Raised == 0 || d.Disarmed == 0) {
		t.Errorf("no seed had a repair, an alarm or its end: %+v", d)
	}
}
