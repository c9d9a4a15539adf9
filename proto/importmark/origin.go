package importmark

import "go.etcd.io/etcd/api/v3/mvccpb"

// Origin says whether an import wrote a version. Its numbers are then the source's, and do not tell whether the
// key existed before. The values are stored.
type Origin uint8

const (
	// Ordinary is version 1 of a new key, or the successor of a key's last version.
	Ordinary Origin = iota
	// ImportAdded is an imported version of a key that did not exist.
	ImportAdded
	// ImportReplaced is an imported version of a key that did.
	ImportReplaced
)

// ImportOrigin returns the origin of an imported version, from whether its key exists.
func ImportOrigin(live bool) Origin {
	if live {
		return ImportReplaced
	}
	return ImportAdded
}

// DecodeOrigin returns the origin with a stored value, and whether there is one.
func DecodeOrigin(n uint64) (Origin, bool) {
	if n > uint64(ImportReplaced) {
		return Ordinary, false
	}
	return Origin(n), true
}

// Creates reports whether a put of this origin and version number adds a live key.
func (o Origin) Creates(version int64) bool { return o == ImportAdded || o == Ordinary && version == 1 }

// Allows reports whether a put of this origin can have these numbers at a revision.
func (o Origin) Allows(createRevision, version, revision int64) bool {
	return createRevision > 0 && createRevision <= revision && version > 0 && (version > 1 || o != Ordinary || createRevision == revision)
}

// Mark records the origin in a new key-value of an event or a snapshot, for those who copy it.
func (o Origin) Mark(kv *mvccpb.KeyValue) {
	if o == Ordinary {
		return
	}
	// The origin is the first field. Their order is part of a snapshot's bytes.
	source := SourceOf(kv)
	kv.ProtoReflect().SetUnknown(nil)
	addNumber(kv, MarkField, uint64(o))
	SetSource(kv, source)
}

// OriginOf is the inverse of Mark.
func OriginOf(kv *mvccpb.KeyValue) Origin {
	o, _ := DecodeOrigin(UnknownNumber(kv, MarkField))
	return o
}
