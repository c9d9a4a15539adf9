package importmark

import (
	"go.etcd.io/etcd/api/v3/mvccpb"
)

// This file has the marks of a version's source revision: the mod revision that it had at the source of its import.

// SetSource records a source revision, unless it is 0, in a new key-value.
func SetSource(kv *mvccpb.KeyValue, revision int64) {
	if revision != 0 {
		addNumber(kv, SourceField, uint64(revision))
	}
}

// SourceOf is the inverse of SetSource.
func SourceOf(kv *mvccpb.KeyValue) int64 { return int64(UnknownNumber(kv, SourceField)) }

// Shown returns the mod revision of a key-value as its tenant's users see it.
func Shown(kv *mvccpb.KeyValue) int64 {
	if revision := SourceOf(kv); revision != 0 {
		return revision
	}
	return kv.ModRevision
}

// AllowsSource reports whether a put of this origin can have a source revision, which may be 0, beside its other numbers.
func (o Origin) AllowsSource(source, createRevision, version, revision int64) bool {
	return source == 0 || o != Ordinary && createRevision <= source && source <= min(revision, MaxNumber) && version <= MaxNumber
}
