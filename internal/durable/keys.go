package durable

import "encoding/binary"

// Every key in a node's engine starts with one of these bytes. Versions and events carry no group id, so a
// split moves no data (R11).
const (
	NodePrefix     byte = 0x01 // name: the engine's identity, the tombstones of ranges, and other rows of the node
	GroupPrefix    byte = 0x02 // group id (8, big endian) | kind (1) | ...
	VersionPrefix  byte = 0x03 // escaped user key | revision, inverted
	EventPrefix    byte = 0x04 // the revision index: revision (8) | sub (4) | user key
	CountPrefix    byte = 0x05 // the live-key counts of releases up to 0.5.0
	MVCCMetaPrefix byte = 0x06 // name: GC thresholds, compaction progress, counts
	LeasePrefix    byte = 0x07 // the keys of leases: lease id (8) | user key
)

// Kinds of per-group keys, the byte after the group id.
const (
	// KindDescriptor holds the range descriptor as this replica has applied it.
	KindDescriptor byte = 'd'
	// KindHardState holds raft's HardState.
	KindHardState byte = 'h'
	// KindLog is followed by an 8-byte big-endian log index.
	KindLog byte = 'l'
	// KindApplied holds the applied state: index, term, resolved revision.
	KindApplied byte = 'a'
	// KindTruncated holds the index and term of the last truncated entry.
	KindTruncated byte = 't'
	// KindConfState holds raft's ConfState as applied.
	KindConfState byte = 'c'
	// KindRestored is there while a snapshot that was installed is not complete
	// (range/snapshot).
	KindRestored byte = 'r'
	// KindCorrupt marks a replica that must not be served again (range/replica).
	KindCorrupt byte = 'x'
	// KindState is followed by a state machine's own keys (the meta group's rows, a range's deposits).
	KindState byte = 's'
)

// MetaGroupID is the Raft group of the placement service. Ranges have ids from 1.
const MetaGroupID uint64 = 0

// GroupKey returns the key of a group's row of the given kind.
func GroupKey(id uint64, kind byte) []byte {
	return AppendGroupKey(make([]byte, 0, 10), id, kind)
}

// AppendGroupKey appends GroupKey(id, kind) to dst.
func AppendGroupKey(dst []byte, id uint64, kind byte) []byte {
	dst = append(dst, GroupPrefix)
	dst = binary.BigEndian.AppendUint64(dst, id)
	return append(dst, kind)
}

// LogEntryKey returns the key of one entry of a group's Raft log.
func LogEntryKey(id, index uint64) []byte {
	k := AppendGroupKey(make([]byte, 0, 18), id, KindLog)
	return binary.BigEndian.AppendUint64(k, index)
}

// NodeKey returns the key of a row about the engine itself.
func NodeKey(name string) []byte {
	return append([]byte{NodePrefix}, name...)
}

// MVCCMeta returns the key of a row of the mvcc store about itself.
func MVCCMeta(name string) []byte {
	return append([]byte{MVCCMetaPrefix}, name...)
}

// TombstoneKey returns the key of the row that says which replicas of a range were removed from
// this node. It is not among the group's rows, which a snapshot replaces.
func TombstoneKey(rangeID uint64) []byte {
	return binary.BigEndian.AppendUint64(NodeKey("tombstone/"), rangeID)
}

// TombstoneKeys returns the bounds of all keys that TombstoneKey makes. The range id follows lower.
func TombstoneKeys() (lower, upper []byte) { return NodeKey("tombstone/"), NodeKey("tombstone0") }
