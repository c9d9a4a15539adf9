package mvcc

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"

	"github.com/cockroachdb/pebble/v2"
)

// versionSizes reads what the versions take in the engine, as ScanFootprints does for whole keys.
type versionSizes struct{ store *Store }

// Scan visits all stored versions of [start, end), whatever the GC threshold. A nil end is the end of
// the keyspace. superseded is the revision of the key's next change, which may be a pending deletion,
// or 0. It fetches no value that is stored out of line.
func (v versionSizes) Scan(start, end []byte, visit func(revision, superseded, bytes int64, tombstone bool)) (err error) {
	if emptyInterval(start, end) {
		return nil
	}
	lower, upper := VersionSpan(start, end)
	pending := v.store.pending.list.Load() // before the iterator: see pendings
	it, err := v.store.db.NewIter(&pebble.IterOptions{LowerBound: lower, UpperBound: upper, SkipPoint: IsHeadKey})
	if err != nil {
		return fmt.Errorf("mvcc: measure versions: %w", err)
	}
	defer func() { err = errors.Join(err, it.Close()) }()
	var current []byte
	var superseded int64
	for ok := it.First(); ok; ok = it.Next() {
		prefix, rev, _, isVersion := splitVersionKey(it.Key())
		if !isVersion {
			return fmt.Errorf("%w: version key %x", errCorruptRow, it.Key())
		}
		if !bytes.Equal(prefix, current) {
			current, superseded = append(current[:0], prefix...), 0
		}
		value := it.LazyValue()
		tombstone := value.Len() == len(tombstoneRow)
		if pending != nil && !tombstone {
			superseded = cmp.Or(pending.kills(prefix, rev, cmp.Or(superseded, latestRevision)), superseded)
		}
		visit(rev, superseded, int64(len(it.Key())+estimateRawRowLen(value)), tombstone)
		superseded = rev
	}
	return nil // Close returns the iterator's error
}
