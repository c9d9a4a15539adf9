package sequencer

// wakes are the active ranges that are not open, which S asks their nodes again
// and again to load: a Wake or a registration may be lost, or the range may have
// had no leader. A range is in it exactly while it is active and not open.
// It has, by range id, the ticks since each came or was woken.
type wakes map[uint64]int

// tick returns the ids of the ranges that have now waited for after ticks, in order.
func (w wakes) tick(after int) (due []uint64) {
	// In any order: each counts by itself.
	for id := range w {
		w[id] = (w[id] + 1) % after
	}
	return sortedKeys(w, func(ticks int) bool { return ticks == 0 })
}
