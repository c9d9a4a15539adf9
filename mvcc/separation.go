package mvcc

import (
	"math"

	"github.com/cockroachdb/pebble/v2"

	"github.com/hawser-kv/hawser/internal/durable"
)

// LargeRowBytes is the size from which an engine with value separation keeps a row in a blob file.
const LargeRowBytes = 1 << 10

// SeparationSpans is the span policy of an engine with value separation. Versions get SSTables of
// their own. That keeps short-lived Raft entries out of their blob files, and keeps size estimates
// from attributing their values to other rows.
func SeparationSpans(start []byte) (policy pebble.SpanPolicy, end []byte, err error) {
	switch {
	case len(start) == 0 || start[0] < durable.VersionPrefix:
		return pebble.SpanPolicy{}, []byte{durable.VersionPrefix}, nil
	case start[0] == durable.VersionPrefix:
		return pebble.SpanPolicy{}, []byte{durable.VersionPrefix + 1}, nil
	}
	return pebble.SpanPolicy{ValueStoragePolicy: pebble.ValueStorageLowReadLatency}, nil, nil
}

// UnusedNeighbours returns two engine keys that never have a row, one on each side of the versions
// of the user key that k belongs to. It returns nil if k belongs to no user key.
func UnusedNeighbours(k []byte) [][]byte {
	n := splitKey(k)
	if n < 3 || k[0] != durable.VersionPrefix || k[n-2] != escapeByte || k[n-1] != terminatorByte {
		return nil
	}
	prefix := k[:n:n]
	return [][]byte{appendVersionSuffix(prefix, latestRevision, math.MaxUint32), appendVersionSuffix(prefix, 0, 0)}
}
