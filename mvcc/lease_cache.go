package mvcc

import (
	"encoding/binary"
	"sync"

	"github.com/cockroachdb/pebble/v2"
	"github.com/google/btree"

	"github.com/hawser-kv/hawser/internal/invariants"
)

const (
	// leaseCacheBytes bounds the cache, which is emptied when it is full, and cachedLeaseBytes one lease.
	leaseCacheBytes  = 4 << 20
	cachedLeaseBytes = 1 << 20
	// A lease and a key take this much beside the bytes of the keys.
	leaseOverheadBytes    = 512
	leaseKeyOverheadBytes = 32
	leaseTreeDegree       = 8
)

// leaseCache copies the lease index of leases whose keys come and go. Each key that leaves a lease
// puts an LSM tombstone among its rows, and every lookup would step over all of them.
//
// A costly lookup starts an entry, which follows Apply from then on. A later lookup adds the rows of
// the engine, once the batches that were staged before the start are committed. The entry then has
// every attached key, except those whose detachment is staged. Like the rows, it may have others.
type leaseCache struct {
	s  *Store
	mu struct {
		sync.Mutex
		leases map[int64]*cachedLease
		bytes  int
		// cleared is recent.cleared for these entries. All that writes lease rows without Apply changes it.
		cleared uint64
		// staged are the batches that change lease rows.
		staged stagedBatches
	}
}

// cachedLease is guarded by the cache's lock.
type cachedLease struct {
	// keys is nil once the lease has outgrown cachedLeaseBytes.
	keys  *btree.BTreeG[string]
	bytes int
	// complete says that the engine's rows were added. Until then, earlier has the batches to wait for.
	complete bool
	earlier  []witness
	changes  uint64
}

// entryLocked returns the entry of a lease, or nil.
func (c *leaseCache) entryLocked(lease int64) *cachedLease {
	if cleared := c.s.recent.cleared.Load(); cleared != c.mu.cleared || c.mu.bytes > leaseCacheBytes {
		c.mu.leases = nil
		c.mu.bytes = 0
		c.mu.cleared = cleared
	}
	return c.mu.leases[lease]
}

func (c *leaseCache) growLocked(l *cachedLease, bytes int) {
	l.bytes += bytes
	c.mu.bytes += bytes
}

// setLocked adds a key to an entry, which may be nil, or removes it.
func (c *leaseCache) setLocked(l *cachedLease, key []byte, attached bool) {
	if l == nil {
		return
	}
	l.changes++
	if l.keys == nil {
		return
	}
	size := len(key) + leaseKeyOverheadBytes
	if attached {
		if _, had := l.keys.ReplaceOrInsert(string(key)); !had {
			c.growLocked(l, size)
		}
	} else if _, had := l.keys.Delete(string(key)); had {
		c.growLocked(l, -size)
	}
	if l.bytes > cachedLeaseBytes {
		c.growLocked(l, -l.bytes)
		*l = cachedLease{}
	}
}

// apply follows an effect that changes a key's lease, before b is committed.
func (c *leaseCache) apply(b *pebble.Batch, rev int64, e *Effect) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.mu.staged.note(c.s, b, rev, e)
	c.setLocked(c.entryLocked(e.OldLease), e.Key, false)
	c.setLocked(c.entryLocked(e.Lease), e.Key, true)
}

// removeRow follows the removal of a row for a pending deletion.
func (c *leaseCache) removeRow(row []byte) {
	c.mu.Lock()
	defer c.mu.Unlock()
	lease := int64(binary.BigEndian.Uint64(row[1:]))
	c.setLocked(c.entryLocked(lease), row[leaseKeyHeaderLen:], false)
}

// replacing is called before the versions of a span are replaced.
func (c *leaseCache) replacing(start, end []byte) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.mu.staged.forget(start, end)
}

// track starts an entry for a lease. One that was too large gets another try after enough changes.
func (c *leaseCache) track(lease int64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if l := c.entryLocked(lease); l != nil && (l.keys != nil || l.changes < minHiddenRows) {
		return
	}
	if c.mu.leases == nil {
		c.mu.leases = map[int64]*cachedLease{}
	}
	l := &cachedLease{keys: btree.NewOrderedG[string](leaseTreeDegree), earlier: c.mu.staged.all()}
	c.mu.leases[lease] = l
	c.mu.bytes += leaseOverheadBytes + witnessBytes(l.earlier)
}

func witnessBytes(witnesses []witness) (n int) {
	for _, w := range witnesses {
		n += len(w.key) + leaseKeyOverheadBytes
	}
	return n
}

// maybeComplete adds the engine's rows to the entry of a lease, if it waits for them.
func (c *leaseCache) maybeComplete(lease int64) {
	c.mu.Lock()
	l := c.entryLocked(lease)
	if l == nil || l.complete || l.keys == nil {
		c.mu.Unlock()
		return
	}
	earlier := l.earlier
	c.mu.Unlock()
	if !allCommitted(c.s, earlier) {
		return
	}
	var rows [][]byte
	size := 0
	_, err := visitLeaseRows(c.s.db, lease, nil, nil, func(key []byte) bool {
		rows = append(rows, key)
		size += len(key) + leaseKeyOverheadBytes
		return size <= cachedLeaseBytes
	})
	c.mu.Lock()
	defer c.mu.Unlock()
	if err != nil || c.entryLocked(lease) != l || l.complete {
		return // the lookup meets the error itself, if it is in its span
	}
	c.mu.bytes -= witnessBytes(l.earlier)
	l.earlier = nil
	for _, key := range rows {
		c.setLocked(l, key, true)
	}
	l.complete = l.keys != nil
}

// lookUp is Latest.leaseCandidates. ok is false if the lease is not cached.
func (c *leaseCache) lookUp(lease int64, start, end []byte, limit int) (found [][]byte, ok bool) {
	c.maybeComplete(lease)
	c.mu.Lock()
	defer c.mu.Unlock()
	l := c.entryLocked(lease)
	if l == nil || !l.complete {
		return nil, false
	}
	if invariants.Enabled {
		c.verifyLocked(lease, l)
	}
	l.keys.AscendGreaterOrEqual(string(start), func(key string) bool {
		if end != nil && key >= string(end) {
			return false
		}
		found = append(found, []byte(key))
		return len(found) != limit
	})
	return found, true
}

// verifyLocked checks that a complete entry has every attached key that the lease index has.
func (c *leaseCache) verifyLocked(lease int64, l *cachedLease) {
	if c.s.damaged.Load() || !allCommitted(c.s, c.mu.staged.all()) {
		return
	}
	_, _ = visitLeaseRows(c.s.db, lease, nil, nil, func(key []byte) bool { // an error proves nothing
		if l.keys.Has(string(key)) {
			return true
		}
		// The recent versions may be ahead of this cache, so the engine is asked.
		v, err := c.s.View(latestRevision)
		if err != nil {
			return false
		}
		defer v.Close()
		h, err := v.Head(key)
		if err == nil && h.lease == lease && c.s.counts.index.Valid(key) && c.s.recent.cleared.Load() == c.mu.cleared {
			invariants.Failf("the cache of lease %d lacks the key %q", lease, key)
		}
		return true
	})
}
