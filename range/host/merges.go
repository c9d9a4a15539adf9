package host

import (
	"fmt"
	"math"
	"sync"

	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/range/replica"
	"github.com/hawser-kv/hawser/range/snapshot"
)

// merges stops the replicas of ranges that were merged away, so that the left range can take
// their keys. It implements replica.Merges.
//
// A merge is decided only after every replica of the right range has all its data, so stopping
// one needs no quorum and is never undone. After a restart the left replica asks again.
type merges struct {
	h  *Host
	mu sync.Mutex
	// stopping has the ranges that cannot be loaded.
	stopping map[uint64]takeover
}

// takeover is the state of a replica whose keys the range left is about to take.
type takeover struct {
	left uint64
	// stopped: the replica has left memory.
	stopped bool
}

// Stop also ends a transfer of the right range, which the merge would wait for.
func (m *merges) Stop(left, right uint64) bool {
	h := m.h
	m.mu.Lock()
	t, begun := m.stopping[right]
	m.stopping[right] = takeover{left, t.stopped}
	m.mu.Unlock()
	if !begun {
		// The answer comes from the right range's worker, so after any load that is in progress.
		h.Store.Post(right, replica.Stop{Heard: func(error) {
			h.roster.whenUnloaded(right, func() { m.stopped(left, right) })
		}})
	}
	h.Snapshots.supersede(right, math.MaxUint64)
	// A snapshot that was accepted earlier may still replace the rows. The caller retries.
	return t.stopped && !h.Snapshots.spans.Reserved(right) && !h.Snapshots.replaces(right)
}

func (m *merges) stopped(left, right uint64) {
	m.h.Snapshots.abandonSending(right)
	m.mu.Lock()
	if t, ok := m.stopping[right]; ok {
		m.stopping[right] = takeover{t.left, true}
	}
	m.mu.Unlock()
	m.h.Store.Post(left, replica.Unblock{})
}

// Merged forgets the right replica. If it was corrupt, the left range's snapshot has replaced its
// versions, which counts as its erasure.
func (m *merges) Merged(left, right uint64) {
	m.mu.Lock()
	delete(m.stopping, right) // its tombstone takes over
	m.mu.Unlock()
	wasCorrupt := m.h.Damaged.Has(right)
	m.h.forgetReplica(right)
	if wasCorrupt {
		m.h.Eraser.cfg.Erased(right, true)
	}
	m.h.log.Info("ranges merged", zap.Uint64("range", left), zap.Uint64("removed-range", right))
}

// admit returns replica.ErrRemoved for a range that is being merged away.
func (m *merges) admit(id uint64) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	if _, ok := m.stopping[id]; ok {
		return fmt.Errorf("range %d is merged away: %w", id, replica.ErrRemoved)
	}
	return nil
}

// leftOf returns the local range that has begun to take over another, or 0. After a clip the two
// are no neighbours, but a snapshot that was accepted earlier may still replace both.
func (m *merges) leftOf(right uint64) uint64 {
	m.mu.Lock()
	t, ok := m.stopping[right]
	m.mu.Unlock()
	if !ok || m.h.Readers.Known(t.left) == nil {
		return 0
	}
	return t.left
}

// wider reports whether a snapshot has keys beyond those of its local replica.
func (m *merges) wider(h *snapshot.Header) bool {
	local := m.h.Readers.Descriptor(h.Group)
	return local != nil && !local.Span().Covers(h.Span)
}

// absorbedBy returns the local right neighbour whose first key a snapshot holds at a later
// epoch, or 0. A range keeps its first key for life, so that neighbour was merged away.
func (m *merges) absorbedBy(h *snapshot.Header) uint64 {
	local := m.h.Readers.Descriptor(h.Group)
	if local == nil {
		return 0
	}
	for id, span := range m.h.Readers.Spans() { // in any order: at most one matches
		if local.Span().Meets(span) && h.Span.Contains(span.Start) {
			if d := m.h.Readers.Descriptor(id); d != nil && d.Epoch < h.Epoch {
				return id
			}
		}
	}
	return 0
}
