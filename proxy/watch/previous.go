package watch

import (
	"iter"

	"go.etcd.io/etcd/api/v3/mvccpb"
)

// BatchReader reads the versions that the first of some keys have at a revision, where that is
// cheaper than one by one. It chooses how many, and may read none. A key that has no version
// there, or only a compacted one, is in the map with nil.
type BatchReader func(keys iter.Seq[[]byte], revision int64) map[string]*mvccpb.KeyValue

// readAhead reads the previous versions of a response's events, in batches where events share a
// revision. It holds one batch at a time.
type readAhead struct {
	one   PreviousReader
	batch BatchReader // may be nil
	// rest are the events from the one whose previous version is asked for.
	rest []*event
	// versions is the last batch, read at revision.
	versions map[string]*mvccpb.KeyValue
	revision int64
}

// read is a PreviousReader for the first of rest.
func (a *readAhead) read(key []byte, revision int64) (*mvccpb.KeyValue, error) {
	if revision != a.revision {
		a.versions, a.revision = nil, revision
	}
	kv, ok := a.versions[string(key)]
	if !ok && a.batch != nil && len(a.rest) > 1 && a.rest[1].revision == a.rest[0].revision {
		a.versions = a.batch(a.keys, revision)
		kv, ok = a.versions[string(key)]
	}
	if !ok {
		return a.one(key, revision)
	}
	return kv, nil
}

// keys yields those of the first revision in rest.
func (a *readAhead) keys(yield func([]byte) bool) {
	for _, e := range a.rest {
		if e.revision != a.rest[0].revision || !yield(e.kv.Key) {
			return
		}
	}
}
