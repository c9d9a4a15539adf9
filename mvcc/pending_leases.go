package mvcc

import (
	"sync"

	"github.com/cockroachdb/pebble/v2"
)

// pendingLeases keeps the rows of the lease index of keys that are attached to a lease
// again while their deletion is pending. Such a row may be staged after a step has
// found that it can go, and committed before the step removes it.
type pendingLeases struct {
	mu sync.Mutex // held by a step from its last look to its commit
	// attached are rows that Apply has staged since something is pending. They are
	// few: only of keys in a span that is pending.
	attached map[string]struct{}
}

// attaching takes note of an effect that attaches a key to a lease, before its batch is
// committed.
func (p *pendings) attaching(rev int64, e *Effect) {
	if e.Lease == 0 || !p.all().killsKey(e.Key, 0, rev-1) {
		return
	}
	row := appendLeaseKey(nil, e.Lease, e.Key)
	l := &p.leases
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.attached == nil {
		l.attached = make(map[string]struct{})
	}
	l.attached[string(row)] = struct{}{}
}

// commit commits a step that removes rows, but for those that were staged again. What
// is staged from now on is committed later, so it stays. The cache follows under the same lock.
func (l *pendingLeases) commit(b *pebble.Batch, rows [][]byte, cache *leaseCache) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, row := range rows {
		if _, again := l.attached[string(row)]; again {
			continue
		}
		cache.removeRow(row)
		if err := b.Delete(row, nil); err != nil {
			return err
		}
	}
	return b.Commit(pebble.NoSync)
}

// clearIf forgets the attached rows if idle says that no step can remove one. It asks under the
// lock, because Apply may add a deletion and attach one of its keys at any moment.
func (l *pendingLeases) clearIf(idle func() bool) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if !idle() {
		return false
	}
	l.attached = nil
	return true
}
