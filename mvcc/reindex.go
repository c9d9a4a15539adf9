package mvcc

import (
	"errors"
	"fmt"

	"github.com/cockroachdb/pebble/v2"

	"github.com/hawser-kv/hawser/internal/durable"
	"github.com/hawser-kv/hawser/internal/pebblerow"
)

// This file rebuilds the revision index from the versions, in an engine that has no open Store.
// Reindexer does so in one that has.

// reindexKey is present, with the value reindexFormat, while the index is incomplete.
var reindexKey = durable.MVCCMeta("reindex")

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
	if _, found, err := pebblerow.Get(r, reindexKey); !found || err != nil {
		return err
	}
	return errIndexIncomplete
}

// CheckIndex reads the whole revision index, and returns the first error.
func CheckIndex(r pebble.Reader) error { return checkIndex(r, nil) }

func indexSpan() (lower, upper []byte) {
	return []byte{durable.EventPrefix}, []byte{durable.EventPrefix + 1}
}

func checkIndex(r pebble.Reader, pause func() error) error {
	if err := CheckIndexComplete(r); err != nil {
		return err
	}
	lower, upper := indexSpan()
	return walkRows(r, lower, upper, pause, func(key, row []byte) error {
		rev, _, _, err := splitEventKey(key)
		if err == nil {
			_, err = decodeEventValue(row, rev)
		}
		return err
	})
}

// RebuildIndex replaces the revision index with one derived from the versions. It changes nothing
// if a version is unreadable or the old index cannot be excised. If it is interrupted later, Open
// fails until it has been called again.
func RebuildIndex(db *pebble.DB, x Exciser) error { return rebuildIndex(db, x, nil, func() {}) }

// rebuildIndex is RebuildIndex. It calls begin just before the old index goes. pause may be nil.
func rebuildIndex(db *pebble.DB, x Exciser, pause func() error, begin func()) (err error) {
	// These would stop it half way.
	if err := x.CheckExcise(indexSpan()); err != nil {
		return err
	}
	if err := deriveEvents(db, pause, func(_, _ []byte) error { return nil }); err != nil {
		return err
	}
	if err := db.Set(reindexKey, []byte{reindexFormat}, pebble.Sync); err != nil {
		return err
	}
	begin()
	if err := x.Excise(indexSpan()); err != nil {
		return err
	}
	b := db.NewBatch()
	defer func() { err = errors.Join(err, b.Close()) }()
	if err := deriveEvents(db, pause, func(key, value []byte) error {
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
func deriveEvents(r pebble.Reader, pause func() error, set func(key, value []byte) error) error {
	var d Deriver
	setEvent := func(key, value []byte) error {
		if key[0] != durable.EventPrefix {
			return nil
		}
		return set(key, value)
	}
	lower, upper := VersionSpan(nil, nil)
	return walkRows(r, lower, upper, pause, func(key, row []byte) error { return d.Rows(key, row, setEvent) })
}
