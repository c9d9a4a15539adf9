package mvcc

import (
	"errors"
	"fmt"

	"github.com/cockroachdb/pebble/v2"

	"github.com/hawser-kv/hawser/mvcc/counts"
	"github.com/hawser-kv/hawser/mvcc/keys"
)

// This file rebuilds the revision index from the versions, in an engine that has no open Store.

// reindexKey is present, with the value reindexFormat, while the index is incomplete.
var reindexKey = keys.MVCCMeta("reindex")

const reindexFormat byte = 1

var errIndexIncomplete = fmt.Errorf("%w: a rebuild of the revision index was interrupted", errCorruptRow)

// Exciser drops rows without reading them.
type Exciser interface {
	// CheckExcise returns the error that Excise would return, and changes nothing.
	CheckExcise(lower, upper []byte) error
	Excise(lower, upper []byte) error
}

// CheckIndexComplete returns a corruption error if RebuildIndex was interrupted.
func CheckIndexComplete(r pebble.Reader) error {
	_, closer, err := r.Get(reindexKey)
	if errors.Is(err, pebble.ErrNotFound) {
		return nil
	}
	if err != nil {
		return fmt.Errorf("mvcc: read %x: %w", reindexKey, err)
	}
	return errors.Join(errIndexIncomplete, closer.Close())
}

// CheckIndex reads the whole revision index, and returns the first error.
func CheckIndex(r pebble.Reader) (err error) {
	if err := CheckIndexComplete(r); err != nil {
		return err
	}
	it, err := r.NewIter(&pebble.IterOptions{LowerBound: []byte{keys.EventPrefix}, UpperBound: []byte{keys.EventPrefix + 1}})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, it.Close()) }()
	for ok := it.First(); ok; ok = it.Next() {
		rev, _, _, err := splitEventKey(it.Key())
		if err != nil {
			return err
		}
		if _, err := decodeEventValue(it.Value(), rev); err != nil {
			return err
		}
	}
	return nil // Close returns the iterator's error
}

// RebuildIndex replaces the revision index with one derived from the versions. It changes nothing
// if a version is unreadable or the old index cannot be excised. If it is interrupted later, Open
// fails until it has been called again.
func RebuildIndex(db *pebble.DB, x Exciser) (err error) {
	lower, upper := []byte{keys.EventPrefix}, []byte{keys.EventPrefix + 1}
	if err := x.CheckExcise(lower, upper); err != nil {
		return err
	}
	if err := deriveEvents(db, func(_, _ []byte) error { return nil }); err != nil {
		return err
	}
	b := db.NewBatch()
	defer func() { err = errors.Join(err, b.Close()) }()
	// The new index has events again that a compaction had removed, so the counts must not be
	// replayed from it. Open makes invalid counts from the keys.
	if err := counts.New(counts.Options{}).Invalidate(b, nil, nil); err != nil {
		return err
	}
	if err := errors.Join(b.Set(reindexKey, []byte{reindexFormat}, nil), b.Commit(pebble.Sync)); err != nil {
		return err
	}
	b.Reset()
	if err := x.Excise(lower, upper); err != nil {
		return err
	}
	if err := deriveEvents(db, func(key, value []byte) error {
		if b.Len() >= replaceBatchBytes {
			if err := b.Commit(pebble.NoSync); err != nil {
				return err
			}
			b.Reset()
		}
		return b.Set(key, value, nil)
	}); err != nil {
		return err
	}
	if err := b.Delete(reindexKey, nil); err != nil {
		return err
	}
	return b.Commit(pebble.Sync)
}

// deriveEvents calls set with the event row of every version.
func deriveEvents(r pebble.Reader, set func(key, value []byte) error) (err error) {
	lower, upper := VersionSpan(nil, nil)
	it, err := r.NewIter(&pebble.IterOptions{LowerBound: lower, UpperBound: upper, SkipPoint: IsHeadKey})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, it.Close()) }()
	var d Deriver
	setEvent := func(key, value []byte) error {
		if key[0] != keys.EventPrefix {
			return nil
		}
		return set(key, value)
	}
	for ok := it.First(); ok; ok = it.Next() {
		row, err := it.ValueAndErr()
		if err != nil {
			return err
		}
		if isVersion, err := d.Rows(it.Key(), row, setEvent); err != nil {
			return err
		} else if !isVersion {
			return fmt.Errorf("%w: version key %x", errCorruptRow, it.Key())
		}
	}
	return nil // Close returns the iterator's error
}
