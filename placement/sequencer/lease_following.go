package sequencer

import "github.com/hawser-kv/hawser/placement/meta"

// Adopt adds a lease of another cluster, or changes its TTL. The TTL is taken as it is, and starts
// now, also if the lease has expired.
func (t *LeaseTable) Adopt(id, ttl int64) {
	var pairs []meta.LeasePair
	if old := t.all[id]; old != nil {
		pairs = old.pairs
		t.Remove(old)
	}
	t.insert(id, ttl, pairs)
}

// Restart gives every lease its whole TTL, and forgets what was noted. That includes those that have expired and
// are not revoked yet. If the clock runs from now on, leases that would expire together are spread, as with a new
// sequencer. It works in place, because writes pause for it at a promotion.
func (t *LeaseTable) Restart(clockRuns bool) {
	t.timers, t.expiring, t.notes = t.timers[:0], newExpiring(), nil
	clear(t.slow)
	// In any order: the heap is ordered afterwards.
	for _, l := range t.all {
		l.state, l.noted = alive, false
		l.deadline = t.now + seconds(l.ttl) + t.cfg.ExtensionMillis + t.late()
		t.timers.Push(l)
	}
	if clockRuns {
		t.spread()
	}
	t.setTimers()
}
