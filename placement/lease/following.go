package lease

// Adopt adds a lease of another cluster, or changes its TTL. The TTL is taken as it is. The clock
// must have stood still since Restart, so that no lease has expired.
func (t *Table) Adopt(id, ttl int64) {
	l := &Lease{id: id, ttl: ttl, index: -1}
	if old := t.all[id]; old != nil {
		l.pairs = old.pairs
		t.Remove(old)
	}
	t.insert(l, seconds(ttl))
}

// Restart gives every lease its whole TTL, as a new sequencer does if nothing was noted. That includes
// those that have expired and are not revoked yet. No grant may be pending.
func (t *Table) Restart() {
	old := t.all
	*t = *NewTable(t.cfg)
	t.Reserve(len(old))
	// In any order, which Restore allows.
	for id, l := range old {
		t.Restore(id, l.ttl, 0, l.pairs)
	}
	t.Restored()
}

// EachID visits the ids of all leases, in any order.
func (t *Table) EachID(visit func(id int64)) {
	// In any order, as it says.
	for id := range t.all {
		visit(id)
	}
}
