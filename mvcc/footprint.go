package mvcc

import (
	"bytes"
	"errors"
	"fmt"

	"github.com/cockroachdb/pebble/v2"
)

// Footprint is what the versions of one key take in the engine, before compression.
type Footprint struct {
	Versions, Bytes int64
	// Saved is the part of Bytes that the compression of large values saves.
	Saved int64
	// Largest is the size of the largest version, and Newest the revision of the newest.
	Largest, Newest int64
	// Deleted is set if the newest version is a tombstone, or a pending deletion ends it.
	Deleted bool
}

// versionOverhead is about what a version row adds to its key and value.
const versionOverhead = minVersionKeyLen + 4

// StoredBytes is about what the event's version adds to the Footprint of its key.
func (e *Event) StoredBytes() int64 {
	return int64(versionOverhead + len(e.Kv.Key) + len(e.Kv.Value))
}

// ScanFootprints visits the keys of [start, end) that have any version, live or not, until visit
// returns false. A nil end is the end of the keyspace. It fetches no value that is stored out of
// line, and estimates the size of such a value if it is compressed. The key is valid only during the call.
func (s *Store) ScanFootprints(start, end []byte, visit func(key []byte, f Footprint) bool) (err error) {
	if emptyInterval(start, end) {
		return nil
	}
	lower, upper := VersionSpan(start, end)
	pending := s.pending.list.Load() // before the iterator: see pendings
	it, err := s.db.NewIter(&pebble.IterOptions{LowerBound: lower, UpperBound: upper, SkipPoint: IsHeadKey})
	if err != nil {
		return fmt.Errorf("mvcc: measure keys: %w", err)
	}
	defer func() { err = errors.Join(err, it.Close()) }()
	var current, key []byte
	var f Footprint
	for ok := it.First(); ok; ok = it.Next() {
		prefix, rev, _, isVersion := splitVersionKey(it.Key())
		if !isVersion {
			return fmt.Errorf("%w: version key %x", errCorruptRow, it.Key())
		}
		value := it.LazyValue()
		if !bytes.Equal(prefix, current) {
			if f.Versions > 0 && !visit(key, f) {
				return nil
			}
			if key, err = appendUserKey(key[:0], prefix); err != nil {
				return err
			}
			current = append(current[:0], prefix...)
			dying := pending != nil && pending.kills(prefix, rev, latestRevision) != 0
			f = Footprint{Newest: rev, Deleted: dying || value.Len() == len(tombstoneRow)}
		}
		raw := estimateRawRowLen(value)
		size := int64(len(it.Key()) + raw)
		f.Saved += int64(raw - value.Len())
		f.Versions, f.Bytes, f.Largest = f.Versions+1, f.Bytes+size, max(f.Largest, size)
	}
	if it.Error() == nil && f.Versions > 0 {
		visit(key, f)
	}
	return nil // Close returns the iterator's error
}

// DiskBytes estimates the compressed size of the flushed versions of [start, end).
func (s *Store) DiskBytes(start, end []byte) (uint64, error) {
	if emptyInterval(start, end) {
		return 0, nil
	}
	return s.db.EstimateDiskUsage(VersionSpan(start, end))
}
