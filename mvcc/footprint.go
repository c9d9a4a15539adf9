package mvcc

import (
	"bytes"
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
func (s *Store) ScanFootprints(start, end []byte, visit func(key []byte, f Footprint) bool) error {
	return s.reader.withSpan(start, end, func(c *cursor) (err error) {
		var r row
		var key []byte
		for ok := c.onVersion(c.it.First(), &r); ok; {
			if key, err = appendUserKey(key[:0], r.prefix); err != nil {
				return err
			}
			c.prefix = append(c.prefix[:0], r.prefix...)
			dying := c.pending.kills(r.prefix, r.modRevision, latestRevision) != 0
			f := Footprint{Newest: r.modRevision, Deleted: dying || c.isTombstone()}
			for ; ok && bytes.Equal(r.prefix, c.prefix); ok = c.onVersion(c.it.Next(), &r) {
				size, saved := c.footprint()
				f.Versions++
				f.Bytes += size
				f.Saved += saved
				f.Largest = max(f.Largest, size)
			}
			if err := c.scanError(); err != nil || !visit(key, f) {
				return err
			}
		}
		return c.scanError()
	})
}

// footprint returns the size of the version that the cursor is at before compression, and what that saves.
func (c *cursor) footprint() (size, saved int64) {
	value := c.it.LazyValue()
	raw := estimateRawRowLen(value)
	return int64(len(c.it.Key()) + raw), int64(raw - value.Len())
}

// isTombstone tells by its length whether the version that the cursor is at is a tombstone.
func (c *cursor) isTombstone() bool {
	value := c.it.LazyValue()
	return value.Len() == len(tombstoneRow)
}

// DiskBytes estimates the compressed size of the flushed versions of [start, end).
func (s *Store) DiskBytes(start, end []byte) (uint64, error) {
	if emptyInterval(start, end) {
		return 0, nil
	}
	return s.db.EstimateDiskUsage(VersionSpan(start, end))
}
