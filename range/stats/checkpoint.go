package stats

import (
	"bytes"
	"math"

	"github.com/cockroachdb/pebble/v2"

	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// Storage lets a Monitor keep its sizes across restarts. All fields are required.
type Storage struct {
	DB   *pebble.DB
	MVCC *mvcc.Store
	// Guard runs a write to the engine, or refuses it with an error.
	Guard func(write func() error) error
	// Complete returns a revision up to which a replica has no further event for Applied, or 0.
	Complete func(*rangepb.RangeDescriptor) int64
	// Installing reports whether a snapshot is being installed, and Replaced is still to be called for it.
	Installing func() bool
}

const (
	// A round begins after roundTicks, or after roundEvents, which bound the replay after a crash.
	roundTicks  = 5
	roundEvents = 20_000
	// rowsPerWrite is also the most in one tick.
	rowsPerWrite = 4096
	// minStoredBuckets is the size below which a store is scanned at a start instead.
	minStoredBuckets = 4
)

// checkpoint writes the buckets that have changed, in rounds. Each stored bucket counts all events
// up to its own last change, and has no other up to the stored revision.
type checkpoint struct {
	*Storage
	sizes *sizes
	// revision is the stored one, or 0 while no stored row is valid.
	revision int64
	// pending are the starts of the buckets that the round has yet to write. Then revision becomes goal.
	pending [][]byte
	goal    int64
	beganAt int
}

// storedTotals lists the fields of a row. Their order is part of its format.
func (c *contents) storedTotals() []*int64 {
	return []*int64{&c.bytes, &c.versions, &c.saved, &c.largest, &c.garbage, &c.guessed, &c.latest, &c.scannedCost, &c.collected}
}

// markUnsavedLocked has the next round write or delete the row of a bucket.
func (s *sizes) markUnsavedLocked(b *bucket) {
	if s.mu.saving && !b.inUnsaved {
		b.inUnsaved = true
		s.mu.unsaved = append(s.mu.unsaved, b.start)
	}
}

// save continues the checkpoint, just after a refresh. The last call writes all that has changed.
func (m *Monitor) save(last bool) {
	c := m.checkpoint
	if m.replay != nil || len(m.replicas) == 0 || !m.sizes.worthSaving() {
		return
	}
	complete := int64(math.MaxInt64)
	for _, r := range m.replicas {
		r.complete = max(r.complete, c.Complete(r.desc))
		complete = min(complete, r.complete)
	}
	if complete == 0 {
		return
	}
	// A snapshot advances its replica before its buckets are invalidated.
	if c.Installing() || m.sizes.hasReplaced() {
		complete = min(complete, max(c.revision, 1))
	}
	c.goal = min(c.goal, complete)
	if last || len(c.pending) == 0 {
		starts, begun := m.sizes.takeUnsaved(last || m.ticks >= c.beganAt+roundTicks)
		if !begun {
			return
		}
		c.pending = append(c.pending, starts...)
		c.goal = complete
		c.beganAt = m.ticks
	}
	for c.writeSome() && last {
		continue
	}
}

// worthSaving reports whether the store has ever been large enough for a checkpoint.
func (s *sizes) worthSaving() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.mu.saving {
		return true
	}
	var size int64
	for _, g := range s.mu.segments {
		size += g.bytes
	}
	if size < minStoredBuckets*s.target {
		return false
	}
	s.mu.saving = true
	for _, b := range s.mu.buckets {
		s.markUnsavedLocked(b)
	}
	return true
}

// takeUnsaved begins a round, if one is due or there were many events.
func (s *sizes) takeUnsaved(due bool) (starts [][]byte, begun bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !due && s.mu.unsavedEvents < roundEvents {
		return nil, false
	}
	starts = s.mu.unsaved
	s.mu.unsaved = nil
	s.mu.unsavedEvents = 0
	return starts, true
}

// writeSome writes one batch of the round, and reports whether another can follow.
func (c *checkpoint) writeSome() (more bool) {
	if len(c.pending) == 0 && c.goal == c.revision {
		return false
	}
	rows := make([]bucketRow, min(len(c.pending), rowsPerWrite))
	revision := c.goal
	if len(rows) < len(c.pending) && c.revision != 0 {
		revision = min(revision, c.revision)
	}
	err := c.Guard(func() error {
		for i := range rows {
			rows[i] = c.sizes.rowAt(c.pending[i])
		}
		return writeCheckpoint(c.DB, revision, rows, c.revision == 0)
	})
	if err != nil {
		return false // the disk is full, or the node reports the engine's fault
	}
	c.revision = revision
	c.pending = c.pending[len(rows):]
	return len(c.pending) > 0
}

// rowAt returns the row of the bucket that begins at start. It is a deletion unless that is measured and local.
func (s *sizes) rowAt(start []byte) bucketRow {
	s.mu.Lock()
	defer s.mu.Unlock()
	at := find(s.mu.buckets, start)
	b := s.mu.buckets[at]
	row := bucketRow{Start: start, End: s.endLocked(at)}
	if !bytes.Equal(b.start, start) {
		return row
	}
	b.inUnsaved = false
	if b.state == measured && !b.segment.foreign {
		for _, total := range b.storedTotals() {
			row.Totals = append(row.Totals, *total)
		}
	}
	return row
}
