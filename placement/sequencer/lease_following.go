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

// Reset gives every lease its whole TTL, and forgets what was noted. That includes those that have
// expired and are not revoked yet. It is for a clock that stands still from now on.
func (t *LeaseTable) Reset() {
	t.reset()
	t.setTimers()
}

// Restart is Reset for a clock that runs again. As with a new sequencer, leases that would expire
// together are spread.
func (t *LeaseTable) Restart() {
	t.reset()
	t.Restored()
}

// reset works in place, because writes pause for it at a promotion.
func (t *LeaseTable) reset() {
	t.timers, t.expiring, t.notes = t.timers[:0], newExpiring(), nil
	clear(t.slow)
	// In any order: the heap is ordered afterwards.
	for _, l := range t.all {
		l.state, l.noted = alive, false
		l.deadline = t.now + seconds(l.ttl) + t.cfg.ExtensionMillis + t.late()
		t.timers.Push(l)
	}
}
