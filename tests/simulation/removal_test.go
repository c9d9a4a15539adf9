package simulation

import "testing"

// TestRemovedMemberStopsByItself: nobody stops a removed member. It may be down, paused or cut off
// during its removal, and must still learn of it. The run fails if one keeps running.
func TestRemovedMemberStopsByItself(t *testing.T) {
	s, whole := simulate(t, func(seed uint64) Options {
		o := memberOptions(seed + (seed-1)/3) // skips every fourth, which has no faults
		o.Nodes, o.Steps, o.KeepRemoved = 5, clusterSteps, true
		return o
	}, 4, 2)
	if s.Noticed < s.Removed-s.Lost || whole && s.Noticed == 0 {
		t.Errorf("%d members were removed, %d of them dead, and %d stopped by themselves", s.Removed, s.Lost, s.Noticed)
	}
}
