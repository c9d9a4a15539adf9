package mvcc

import (
	"bytes"
	"errors"
	"fmt"

	"github.com/cockroachdb/pebble/v2"
)

// Garbage returns the number of versions that no read at or above their GC
// threshold can see: none once a pass has reached all thresholds. It walks all
// versions, for tests and for who looks for a leak.
func (s *Store) Garbage() (n int64, err error) {
	lower, upper := VersionSpan(nil, nil)
	it, err := s.db.NewIter(&pebble.IterOptions{LowerBound: lower, UpperBound: upper, SkipPoint: IsHeadKey})
	if err != nil {
		return 0, fmt.Errorf("mvcc: open iterator: %w", err)
	}
	defer func() { err = errors.Join(err, it.Close()) }()
	var at []byte       // prefix of the key
	superseded := false // by a version at or below the threshold
	var threshold int64
	for ok := it.First(); ok; ok = it.Next() {
		prefix, rev, _, isVersion := splitVersionKey(it.Key())
		if !isVersion {
			return 0, fmt.Errorf("%w: version key %x", errCorruptRow, it.Key())
		}
		if !bytes.Equal(prefix, at) {
			key, err := appendUserKey(nil, prefix)
			if err != nil {
				return 0, err
			}
			at, superseded, threshold = append(at[:0], prefix...), false, s.GC.Thresholds().At(key)
		}
		if rev > threshold {
			continue
		}
		row, err := it.ValueAndErr()
		if err != nil {
			return 0, fmt.Errorf("mvcc: count garbage: %w", err)
		}
		v, err := decodeVersionValue(row, rev)
		if err != nil {
			return 0, err
		}
		if superseded || v.tombstone && rev < threshold {
			n++
		}
		superseded = true
	}
	return n, it.Error()
}

// CompactStep removes the garbage of at most maxEvents events, and reports whether all that the
// forgotten revision allows to remove is gone.
func (s *Store) CompactStep(maxEvents int) (done bool, err error) {
	c, forgotten := &s.compaction, UniformThresholds(s.Forgotten())
	c.Lock()
	if c.pass == nil {
		c.pass = newPass(c.Removed(), forgotten)
	}
	c.Unlock()
	progress, err := c.StepPass(maxEvents)
	return progress.Ended && !forgotten.Exceeds(c.Removed()), err
}

// Reset drops everything, as when a term ends.
func (o *Overlay) Reset() { *o = *NewOverlay() }

// commitNotes commits what f stages, without a sync.
func (c *liveCounts) commitNotes(f func(b *pebble.Batch) error) (err error) {
	b := c.reader.db.NewBatch()
	defer func() { err = errors.Join(err, b.Close()) }()
	if err := f(b); err != nil || b.Empty() {
		return err
	}
	return b.Commit(pebble.NoSync)
}

// PinVersions is PinAbove for one compacted revision.
func (s *Store) PinVersions(spans []Access, rev, compacted int64) (PinnedVersions, error) {
	return s.PinAbove(spans, rev, UniformThresholds(compacted))
}

// get is read for rows that need not be versions.
func (c *recent) get(dst, key []byte, rev int64) (row []byte, modRevision int64, ok bool) {
	s, h := c.shard(key)
	s.mu.Lock()
	defer s.mu.Unlock()
	e, ok := s.findAt(h, key, rev)
	if !ok || !e.answers(withValue) {
		return dst, 0, false
	}
	return append(dst, e.row...), e.rev, true
}
