package mvcc

import (
	"errors"
	"fmt"

	"github.com/cockroachdb/pebble/v2"
)

// SeekKeys visits the first key of [start, end) that has any version. visit returns a greater key
// to continue from, or nil to stop. deleted says that the newest version is a tombstone. The key
// is valid only during the call.
func (s *Store) SeekKeys(start, end []byte, visit func(key []byte, deleted bool) (next []byte)) (err error) {
	if emptyInterval(start, end) {
		return nil
	}
	lower, upper := VersionSpan(start, end)
	it, err := s.db.NewIter(&pebble.IterOptions{LowerBound: lower, UpperBound: upper, SkipPoint: IsHeadKey})
	if err != nil {
		return fmt.Errorf("mvcc: seek keys: %w", err)
	}
	defer func() { err = errors.Join(err, it.Close()) }()
	var key, seek []byte
	for ok := it.First(); ok; ok = it.SeekGE(seek) {
		prefix, _, _, isVersion := splitVersionKey(it.Key())
		if !isVersion {
			return fmt.Errorf("%w: version key %x", errCorruptRow, it.Key())
		}
		if key, err = appendUserKey(key[:0], prefix); err != nil {
			return err
		}
		value := it.LazyValue()
		next := visit(key, value.Len() == len(tombstoneRow))
		if next == nil {
			break
		}
		seek = appendVersionPrefix(seek[:0], next)
	}
	return nil // Close returns the iterator's error
}
