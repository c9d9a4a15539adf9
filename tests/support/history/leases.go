package history

import "slices"

// endOf returns the lease whose end made a revision: all keys that were attached to it, and
// no others, are deleted at it, in their order (history/L1). 0 if there is none.
func (t *Truth) endOf(rev int64) (lease int64) {
	events := t.events[rev]
	if len(events) == 0 {
		return 0
	}
	first := t.get(string(events[0].Kv.Key), rev-1)
	if lease = first.GetLease(); lease == 0 {
		return 0
	}
	rest := events
	for _, kv := range t.scan("\x00", "\x00", rev-1) {
		if kv.Lease != lease {
			continue
		}
		if len(rest) == 0 || !rest[0].Delete || !slices.Equal(rest[0].Kv.Key, kv.Key) {
			return 0
		}
		rest = rest[1:]
	}
	if len(rest) > 0 {
		return 0
	}
	return lease
}

// knownToLive returns a test of whether a lease must outlive a revision: a later put uses it, or
// LeaseLives says so.
func (r *Run) knownToLive() func(lease, revision int64) bool {
	lastPut := map[int64]int64{}
	for _, e := range r.Truth {
		if !e.Delete {
			lastPut[e.Kv.Lease] = e.revision()
		}
	}
	return func(lease, revision int64) bool {
		return lastPut[lease] > revision || r.LeaseLives != nil && r.LeaseLives(lease, revision)
	}
}

// checkLeases: no key is attached to a lease after its end (history/L1).
func (c *checker) checkLeases() {
	for _, key := range c.t.keys {
		for _, e := range c.t.versions[key] {
			if end := c.ended[e.Kv.GetLease()]; end != 0 && !e.Delete && e.revision() > end {
				c.failf("%s: its lease %d ended at revision %d", e, e.Kv.Lease, end)
			}
		}
	}
}
