package replica

import (
	"math"

	"github.com/hawser-kv/hawser/proto/rangepb"
)

// Known returns the descriptor of a local replica, or nil. Unlike Descriptor it does no I/O, so
// it needs an earlier Know for a replica from before the start.
func (r *Readers) Known(rangeID uint64) *rangepb.RangeDescriptor {
	return r.published(rangeID).desc.Load()
}

// Retire ends the reading of a replica that was removed from its range. Waiting and later reads
// get ErrNotResolved, and go to another replica. It keeps its span until it is erased.
func (r *Readers) Retire(rangeID uint64) {
	r.mu.Lock()
	s := r.mu.ranges[rangeID]
	if s != nil {
		s.retired.Store(true)
		r.whole.Store(false)
		r.changedLocked()
	}
	r.mu.Unlock()
	if s != nil {
		s.expire(math.MaxInt64)
	}
}

// Retired reports whether a range has a local replica that waits to be erased.
func (r *Readers) Retired(rangeID uint64) bool { return r.published(rangeID).retired.Load() }

// Erased forgets that a replica was retired or corrupt. Its rows must be gone.
func (r *Readers) Erased(rangeID uint64) {
	s := r.begin(rangeID, nil)
	s.failed.Store(false)
	s.retired.Store(false)
	r.drop(s)
}
