package mvcc

import (
	"bytes"
	"cmp"
)

// ScanSizes visits all stored versions of [start, end), whatever the GC threshold. A nil end is the end of
// the keyspace. superseded is the revision of the key's next change, which may be a pending deletion,
// or 0. It fetches no value that is stored out of line.
func (s *Store) ScanSizes(start, end []byte, visit func(revision, superseded, bytes int64, tombstone bool)) error {
	return s.reader.withSpan(start, end, func(c *cursor) error {
		var r row
		var current []byte
		var superseded int64
		for ok := c.it.First(); c.onVersion(ok, &r); ok = c.it.Next() {
			if !bytes.Equal(r.prefix, current) {
				current, superseded = append(current[:0], r.prefix...), 0
			}
			tombstone := c.isTombstone()
			if !tombstone {
				superseded = cmp.Or(c.pending.kills(r.prefix, r.modRevision, cmp.Or(superseded, latestRevision)), superseded)
			}
			size, _ := c.footprint()
			visit(r.modRevision, superseded, size, tombstone)
			superseded = r.modRevision
		}
		return c.scanError()
	})
}
