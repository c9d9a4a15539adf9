package mvcc

import (
	"bytes"
	"cmp"
	"fmt"
	"slices"

	"github.com/cockroachdb/pebble/v2"

	"github.com/hawser-kv/hawser/internal/durable"
	"github.com/hawser-kv/hawser/mvcc/counts"
)

// Apply stages the effects of one revision into a batch of the engine, and
// counts them. The caller commits the batch before anybody may read at rev or
// evaluate on it; if it cannot be committed, the process has to end. Revisions
// grow within a range, and its batches are committed in order. After a start the
// caller may apply again what it applied before, with the same effects: that changes nothing.
//
// What has to be read, for the deletion of a span, is read before anything is staged or
// counted: after an error of the engine nothing has changed, and the same may be applied later.
//
// Effects that no evaluation makes are a fault: Apply panics.
func (s *Store) Apply(b *pebble.Batch, rev int64, effs []Effect) error {
	if rev <= 0 {
		panic(fmt.Sprintf("mvcc: apply at revision %d", rev))
	}
	s.counts.tend(len(effs))
	var few [4]counts.Change
	changes := slices.Grow(few[:0], len(effs))
	var spans []pendingDeletion
	for i := range effs {
		e := &effs[i]
		e.check(rev)
		if err := s.reader.lastImport.cover(e.Origin, rev); err != nil {
			return err
		}
		switch {
		case e.IsSpan():
			d := newPending(rev, e)
			changes = append(changes, d.change(s.counts.keys()))
			if again, err := s.hasDeletion(&d); err != nil {
				return err
			} else if !again {
				spans = append(spans, d)
			}
		case e.Tombstone:
			changes = append(changes, counts.Change{Key: e.Key, Delta: -1})
		case e.creates():
			changes = append(changes, counts.Change{Key: e.Key, Delta: +1})
		}
	}
	if err := s.counts.index.Apply(b, rev, changes); err != nil {
		return fmt.Errorf("mvcc: count the keys that go at %d: %w", rev, err)
	}
	if HasSpan(effs) {
		s.recent.drop(rev) // A view of before may still offer a version that is dead now.
	}
	for _, d := range spans {
		if err := b.Set(d.key(), d.value(), nil); err != nil {
			return fmt.Errorf("mvcc: stage deletion from %q at %d: %w", d.start, rev, err)
		}
		s.pending.set(d, true) // Readers see it before the commit, but nobody reads at its revision yet.
	}
	for i := range effs {
		if e := &effs[i]; !e.IsSpan() {
			if err := s.stagePoint(b, rev, e); err != nil {
				return fmt.Errorf("mvcc: stage %q at %d: %w", e.Key, rev, err)
			}
		}
	}
	// Events come last, because the memtable needs no search for a row that follows the previous one.
	for i := range effs {
		if e := &effs[i]; !e.IsSpan() {
			if err := stageEvent(b, rev, e); err != nil {
				return fmt.Errorf("mvcc: stage the event of %q at %d: %w", e.Key, rev, err)
			}
		}
	}
	return nil
}

// stagePoint stages the version of one key, its head row and its lease.
func (s *Store) stagePoint(b *pebble.Batch, rev int64, e *Effect) error {
	row, err := stageVersion(b, rev, e)
	if err != nil {
		return err
	}
	s.recent.put(e.Prior, e.Key, rev, e.Sub, row)
	if err := s.reader.heads.stage(b, rev, e, len(row)); err != nil {
		return err
	}
	if e.Lease == e.OldLease {
		return nil
	}
	s.pending.attaching(rev, e)
	s.leases.apply(b, rev, e)
	return stageLease(b, e)
}

func stageEvent(b *pebble.Batch, rev int64, e *Effect) error {
	v := e.version(rev)
	var few [maxEventValueLen]byte
	value := appendEventValue(few[:0], rev, eventValue{v.eventKind(), e.Prior})
	event := b.SetDeferred(eventKeyHeaderLen+len(e.Key), len(value))
	appendEventKey(event.Key[:0], rev, e.Sub, e.Key)
	copy(event.Value, value)
	return event.Finish()
}

// check panics if the effect cannot come from an evaluation.
func (e *Effect) check(rev int64) {
	ok := len(e.Key) > 0
	if e.Tombstone {
		ok = ok && e.Version == 0 && e.CreateRevision == 0 && e.Lease == 0 && len(e.Value) == 0
	} else {
		ok = ok && e.Version >= 1 && e.CreateRevision >= 0 && e.CreateRevision <= rev
		ok = ok && e.Origin.AllowsSource(e.SourceRevision, cmp.Or(e.CreateRevision, rev), e.Version, rev)
	}
	if e.IsSpan() {
		ok = ok && e.Tombstone && e.Count > 0 && e.OldLease == 0 && e.Prior == Place{} && !emptyInterval(e.Key, e.End)
	}
	if prior := e.Prior; prior != (Place{}) {
		ok = ok && !e.creates() && 0 < prior.Revision && prior.Revision < rev
	}
	if !ok {
		panic(fmt.Sprintf("mvcc: effect at revision %d that nothing evaluates to: key %q, sub %d, create %d, version %d, lease %d, tombstone %t, prior %v, %d bytes",
			rev, e.Key, e.Sub, e.CreateRevision, e.Version, e.Lease, e.Tombstone, e.Prior, len(e.Value)))
	}
}

// version returns the version that the effect is at rev.
func (e *Effect) version(rev int64) version {
	v := version{createRevision: e.CreateRevision, version: e.Version, lease: e.Lease, tombstone: e.Tombstone, origin: e.Origin, value: e.Value}
	v.sourceRevision = e.SourceRevision
	if e.compressed != nil {
		v.value, v.compressed = e.compressed, true
	}
	if v.createRevision == 0 && !v.tombstone {
		v.createRevision = rev
	}
	return v
}

// stageVersion returns the row, which aliases the batch until its next operation.
func stageVersion(b *pebble.Batch, rev int64, e *Effect) (row []byte, err error) {
	v := e.version(rev)
	keyLen := 1 + len(e.Key) + bytes.Count(e.Key, []byte{escapeByte}) + 2 + suffixLen
	op := b.SetDeferred(keyLen, versionValueLen(&v, rev))
	appendVersionKey(op.Key[:0], e.Key, rev, e.Sub)
	appendVersionValue(op.Value[:0], &v, rev)
	return op.Value, op.Finish()
}

// tombstoneRow is the row of every tombstone.
var tombstoneRow = []byte{rowFormat<<4 | flagTombstone}

// leaseRow is the value of every row of the lease index.
var leaseRow = []byte{rowFormat << 4}

// stageLease keeps the lease index: which keys are attached to a lease.
func stageLease(b *pebble.Batch, e *Effect) error {
	if e.OldLease != 0 {
		if err := b.Delete(appendLeaseKey(nil, e.OldLease, e.Key), nil); err != nil {
			return err
		}
	}
	if e.Lease != 0 {
		return b.Set(appendLeaseKey(nil, e.Lease, e.Key), leaseRow, nil)
	}
	return nil
}

func leaseSpan(lease int64) (lower, upper []byte) {
	lower = appendLeaseKey(nil, lease, nil)
	if lease == -1 {
		return lower, []byte{durable.LeasePrefix + 1}
	}
	return lower, appendLeaseKey(nil, lease+1, nil)
}
