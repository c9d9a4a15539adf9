package stats

import "context"

// Compression is how much the compression of large values saves in a node's versions.
type Compression struct {
	// Bytes is the size of the versions before compression, and Saved the part that is not stored.
	Bytes, Saved int64
}

// Expand converts a measure of the stored versions to their size before compression. The measure
// may be newer than the statistics: if a compaction has removed versions since, the saving is taken
// to have shrunk in proportion.
func (c Compression) Expand(stored int64) int64 {
	if known := c.Bytes - c.Saved; stored < known {
		return stored + int64(float64(c.Saved)*float64(stored)/float64(known))
	}
	return stored + c.Saved
}

// Compression covers the local replicas, as far as they are measured, and all applied events.
func (m *Monitor) Compression() (c Compression) {
	s := m.sizes
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, g := range s.mu.segments {
		if !g.foreign {
			c.Bytes += g.bytes
			c.Saved += g.saved
		}
	}
	return c
}

// Settle does the scans that are due without their pace, or until ctx ends. Call it before a
// decision that rests on Compression.
func (m *Monitor) Settle(ctx context.Context) {
	for first := true; ctx.Err() == nil && m.settleStep(first); first = false {
	}
}

// settleStep takes the turn for one step only, so that ticks go on.
func (m *Monitor) settleStep(first bool) (more bool) {
	m.turn.Lock()
	defer m.turn.Unlock()
	if !m.running.Load() {
		return false
	}
	if first {
		m.refresh()
	}
	m.rescanBudget = rescanBurst
	m.scanSome()
	return m.hasScans()
}
