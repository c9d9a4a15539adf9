package mvcc

import (
	"bytes"
	"errors"
	"fmt"

	"github.com/cockroachdb/pebble/v2"
)

// Replacement is what must happen around a replacement of the versions of a span by those
// of a snapshot of its range:
//
//	Begin          the batch is committed and synced: counts are taken from the keys, GC thresholds rise
//	the versions   change, in one step
//	Finish         events, lease index, counts
//
// Nothing is applied to the span meanwhile. If the process dies between the change and
// the end of Finish, it is called again after the next Open, before anything is applied.
type Replacement struct {
	s          *Store
	start, end []byte // end nil for the end of the keyspace
	// floor is the revision from which on the new versions are complete.
	floor int64
	// Floors, which may be set before Begin, has the keys whose versions are complete only from a
	// later revision on.
	Floors *Thresholds
	// Rest is called between the steps of Finish. At first it does nothing.
	Rest func()
	// Outline, if it is complete, has all new versions, and Finish does not read them.
	Outline *Outline
	// Changed, if it is complete, has the head keys of the only user keys whose versions have changed.
	// Finish leaves the derived rows of the others as they are.
	Changed *Outline
	// Index, unless nil, writes the revision index and the lease index for Finish.
	Index IndexWriter
}

// IndexWriter adds rows to the engine in bulk.
type IndexWriter interface {
	// Set copies a row. Rows come in any order, and each key once.
	Set(key, value []byte) error
	// Flush makes all rows visible. They must survive any crash that a later write survives.
	Flush() error
}

// Replace returns the replacement of the versions of [start, end), end empty for the end of
// the keyspace, by some that are complete from floor on.
func (s *Store) Replace(start, end []byte, floor int64) *Replacement {
	if len(end) == 0 {
		end = nil
	}
	return &Replacement{s: s, start: start, end: end, floor: floor, Rest: func() {}}
}

// Begin stages what must be durable before the versions change. The GC thresholds rise at once, and
// become durable with b.
func (r *Replacement) Begin(b *pebble.Batch) error {
	s := r.s
	floors := UniformThresholds(r.floor)
	if r.Floors != nil {
		floors = MaxThresholds(floors, *r.Floors)
	}
	if err := s.reader.raiseThresholds(MinThresholds(floors, ThresholdsWithin(r.start, r.end, UnboundedThreshold, 0)), 0, pebble.NoSync); err != nil {
		return err
	}
	s.compaction.again(r.start, r.end)
	s.leases.replacing(r.start, r.end)
	// A scrub that does not see the replacement begin must find the counts invalid.
	err := s.counts.index.Invalidate(b, r.start, r.end)
	s.replacements.Add(1)
	s.recent.clearSpan(r.start, r.end)
	return err
}

// replaceBatchBytes is how much Finish commits at a time: about a millisecond of work.
const replaceBatchBytes = 64 << 10

// Finish makes what the engine has beside the versions. It may be called again.
func (r *Replacement) Finish() error {
	err := r.deriveRows()
	if err == nil {
		r.s.recent.clearSpan(r.start, r.end)
		r.s.compaction.again(r.start, r.end)
		err = r.s.counts.index.Reset(r.start, r.end, r.s.outlined(r.start, r.end, r.Outline, r.Rest))
	}
	if err != nil {
		return fmt.Errorf("mvcc: restore [%q, %q): %w", r.start, r.end, err)
	}
	return nil
}

// restEveryChanges take about a millisecond.
const restEveryChanges = 2048

// deriveRows writes the events, the head rows and the lease index of the versions. Those below the
// GC threshold get events too: old index rows remain, and compaction needs a key's events to have no gap.
func (r *Replacement) deriveRows() (err error) {
	b := r.s.db.NewBatch()
	defer func() { err = errors.Join(err, b.Close()) }()
	d := r.s.NewDeriver()
	set := func(key, value []byte) error {
		if r.Index != nil && !IsHeadKey(key) {
			return r.Index.Set(key, value)
		}
		return b.Set(key, value, nil)
	}
	versions := 0
	err = r.eachVersion(func(key, row []byte, rowBytes int) error {
		if err := d.rows(key, row, rowBytes, set); err != nil {
			return err
		}
		versions++
		full := b.Len() >= replaceBatchBytes
		if full {
			if err := b.Commit(pebble.NoSync); err != nil {
				return err
			}
			b.Reset()
		}
		if full || versions%restEveryChanges == 0 {
			r.Rest()
		}
		return nil
	})
	if err == nil && !b.Empty() {
		err = b.Commit(pebble.NoSync)
	}
	if err != nil || r.Index == nil {
		return err
	}
	return r.Index.Flush()
}

// eachVersion visits the versions of the keys that may have changed, in the engine's order. Their values may be cut off.
func (r *Replacement) eachVersion(visit func(key, row []byte, rowBytes int) error) (err error) {
	if r.Outline.Complete() {
		return r.Outline.Each(visit)
	}
	lower, upper := VersionSpan(r.start, r.end)
	it, err := r.s.db.NewIter(&pebble.IterOptions{LowerBound: lower, UpperBound: upper, SkipPoint: IsHeadKey})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, it.Close()) }()
	visitPrefix := func(prefix []byte) error {
		for ; it.Valid() && bytes.HasPrefix(it.Key(), prefix); it.Next() {
			row, err := it.ValueAndErr()
			if err == nil {
				err = visit(it.Key(), row, len(row))
			}
			if err != nil {
				return err
			}
		}
		return it.Error()
	}
	if !r.Changed.Complete() {
		it.First()
		return visitPrefix(nil)
	}
	return r.Changed.Each(func(head, _ []byte, _ int) error {
		it.SeekGE(head)
		return visitPrefix(head[:len(head)-suffixLen])
	})
}
