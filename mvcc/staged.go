package mvcc

import (
	"bytes"
	"maps"
	"reflect"
	"slices"

	"github.com/cockroachdb/pebble/v2"
)

// stagedBatches knows which batches may be uncommitted, although the store is not told of commits. It
// keeps one version of each batch as a witness: once that is in the engine, so is the batch.
// The caller synchronizes.
type stagedBatches struct {
	// witnesses are by the address of the batch, which is reused only after a commit.
	witnesses map[uintptr]witness
	// kept is how many were left by the last pruning.
	kept int
}

// witness names a version that Apply has staged.
type witness struct {
	key []byte
	at  Place
}

// spareWitnesses is how many witnesses may gather before those of committed batches are dropped.
const spareWitnesses = 64

// note records that b has the version of an effect.
func (sb *stagedBatches) note(s *Store, b *pebble.Batch, rev int64, e *Effect) {
	if sb.witnesses == nil {
		sb.witnesses = map[uintptr]witness{}
	}
	if len(sb.witnesses) > 2*sb.kept+spareWitnesses {
		maps.DeleteFunc(sb.witnesses, func(_ uintptr, w witness) bool { return w.committed(s) })
		sb.kept = len(sb.witnesses)
	}
	address := reflect.ValueOf(b).Pointer()
	sb.witnesses[address] = witness{append(sb.witnesses[address].key[:0], e.Key...), Place{rev, e.Sub}}
}

// forget drops the witnesses in a span whose batches are all committed, before its versions are replaced.
func (sb *stagedBatches) forget(start, end []byte) {
	maps.DeleteFunc(sb.witnesses, func(_ uintptr, w witness) bool { return inSpans([]Access{{Start: start, End: end}}, w.key) })
}

// all returns copies of the witnesses.
func (sb *stagedBatches) all() (all []witness) {
	for _, w := range sb.witnesses { // in any order: callers only ask whether all are committed
		all = append(all, witness{bytes.Clone(w.key), w.at})
	}
	return all
}

// committed reports whether the version is in the engine, or may have been until a compaction.
func (w witness) committed(s *Store) bool {
	if w.at.Revision <= s.compaction.Removed().At(w.key) {
		return true
	}
	it, err := s.db.NewIter(nil)
	if err != nil {
		return false
	}
	// A range's batches commit in order, so a newer version proves it as well.
	newest := appendVersionKey(nil, w.key, latestRevision, 0)
	found := it.SeekPrefixGE(newest) && bytes.Compare(it.Key(), appendVersionKey(nil, w.key, w.at.Revision, w.at.Sub)) <= 0
	return it.Close() == nil && found
}

func allCommitted(s *Store, witnesses []witness) bool {
	return !slices.ContainsFunc(witnesses, func(w witness) bool { return !w.committed(s) })
}
