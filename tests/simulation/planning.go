package simulation

import "time"

// planningDelay returns how long one of the sequencer's tasks takes from its snapshot to its result.
func (w *world) planningDelay() time.Duration {
	longest := 2 * time.Millisecond
	if w.opt.SlowPlanning || w.opt.Faults && w.rng.IntN(16) == 0 {
		longest = 4 * tickInterval
	}
	return time.Duration(w.rng.Int64N(int64(longest)))
}
