package mvcc

import (
	"bytes"
	"errors"
	"fmt"

	"github.com/cockroachdb/pebble/v2"
	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/hawser-kv/hawser/internal/invariants"
	"github.com/hawser-kv/hawser/proto/importmark"
)

// Event is one change of a key, as a watcher sees it (etcd/W11). Whoever gets one
// may keep it and must not change it.
type Event struct {
	// Kv is the new key-value; of a delete only key and mod revision.
	Kv *mvccpb.KeyValue
	// PrevKv is the key-value before the event, if it was asked for, there was
	// one and it is not forgotten (etcd/W12).
	PrevKv *mvccpb.KeyValue
	Delete bool
	// Origin is set in the puts of an import (R18). Kv is then marked with it, and with any source revision.
	Origin   importmark.Origin
	Revision int64
	Sub      uint32
	// SavedBytes is what compression saves in the version's row. Only EventOf sets it.
	SavedBytes int32
	// Span is set in the event of the deletion of a span (EventOf), which no watcher
	// sees: the revision index will have an event for each key, not before
	// EventsComplete says so. Kv has the first key of the span, SpanEnd is its end.
	Span    bool
	SpanEnd []byte
}

// Replaces reports whether the event's key existed before it (etcd/W11).
func (e *Event) Replaces() bool {
	return e.Delete || e.Kv.CreateRevision != e.Kv.ModRevision && e.Origin != importmark.ImportAdded
}

// EventOf returns the event of an effect applied at rev, without PrevKv. Key and
// value are shared with the effect.
func EventOf(eff Effect, rev int64) Event {
	ev := Event{Delete: eff.Tombstone, Origin: eff.Origin, Revision: rev, Sub: eff.Sub, Span: eff.IsSpan(), SpanEnd: eff.End}
	if eff.Tombstone {
		ev.Kv = &mvccpb.KeyValue{Key: eff.Key, ModRevision: rev}
		return ev
	}
	ev.Kv = &mvccpb.KeyValue{
		Key: eff.Key, Value: eff.Value, CreateRevision: eff.CreateRevision,
		ModRevision: rev, Version: eff.Version, Lease: eff.Lease,
	}
	ev.Origin.Mark(ev.Kv)
	importmark.SetSource(ev.Kv, eff.SourceRevision)
	ev.SavedBytes = int32(eff.savedBytes())
	if ev.Kv.CreateRevision == 0 {
		ev.Kv.CreateRevision = rev
	}
	return ev
}

// EventRow is a row of the revision index: what is known of an event before its
// version is read. Key is valid during the call that gets the row.
type EventRow struct {
	Key      []byte
	Revision int64
	Sub      uint32
	Delete   bool
}

// PickEventsOf walks the revision index over after < revision <= upTo in the order of (revision, sub), for a
// caller who needs the events of spans. Everything up to upTo is applied. pick sees every row, and says
// whether fn gets its event, and whether the walk goes on to it at all. The event has PrevKv if previous is true
// for its revision. The rows of other keys may be incomplete. A row whose version is not there any more is picked in vain.
//
// It returns ErrCompacted if a revision above after is below a GC threshold of the spans, so that the events
// could not be complete. What is compacted while it runs is still there. Its cost is that of all events
// between the two revisions on this engine, whatever the spans.
func (s *Store) PickEventsOf(spans []Access, after, upTo int64, previous func(revision int64) bool, pick func(EventRow) (want, more bool), fn func(Event) error) error {
	return s.walkEvents(spans, Place{Revision: after + 1}, upTo, previous, pick, fn)
}

// KeyError says that an event cannot be read because of the data of its key, not of the
// revision index.
type KeyError struct {
	Key []byte
	Err error
}

func (e *KeyError) Error() string { return fmt.Sprintf("mvcc: events of %q: %v", e.Key, e.Err) }

// Unwrap returns the cause.
func (e *KeyError) Unwrap() error { return e.Err }

// walkEvents walks the rows of all keys from a place on, if those of spans are complete.
func (s *Store) walkEvents(spans []Access, from Place, upTo int64, previous func(revision int64) bool, pick func(EventRow) (want, more bool), fn func(Event) error) (err error) {
	if from.Revision > upTo {
		return nil
	}
	epoch := s.reader.indexEpoch.Load()
	// The iterator over the index is a clone of the one over versions: both show the same
	// state of the engine.
	c, err := s.reader.openCursor(nil, nil, false)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, s.reader.release(c)) }()
	lower, upper := EventSpan(from.Revision, upTo)
	if from.Sub > 0 {
		lower = appendEventKey(nil, from.Revision, from.Sub, nil)
	}
	index, err := c.it.Clone(pebble.CloneOptions{IterOptions: &pebble.IterOptions{LowerBound: lower, UpperBound: upper}})
	if err != nil {
		return fmt.Errorf("mvcc: clone iterator: %w", err)
	}
	defer func() { err = errors.Join(err, index.Close()) }()
	thresholds := s.reader.gaps.byKey()
	for _, span := range spans {
		if thresholds.Hides(from.Revision, span.Start, span.End) {
			return ErrCompacted
		}
	}
	if !s.reader.indexIntactSince(epoch) {
		return ErrReindexing
	}
	for ok := index.First(); ok; ok = index.Next() {
		rev, sub, key, err := splitEventKey(index.Key())
		if err != nil {
			return err
		}
		row, err := index.ValueAndErr()
		if err != nil {
			return fmt.Errorf("mvcc: events: %w", err)
		}
		event, err := decodeEventValue(row, rev)
		if err != nil {
			return err
		}
		want, more := pick(EventRow{Key: key, Revision: rev, Sub: sub, Delete: event.kind == eventDelete})
		if !more {
			return nil
		}
		if !want {
			continue
		}
		ev, ok, err := c.event(key, rev, sub)
		if ok && ev.Replaces() && previous(rev) && !thresholds.HidesKey(rev-1, key) {
			ev.PrevKv, err = c.before(key, rev)
		}
		if err != nil {
			return &KeyError{Key: bytes.Clone(key), Err: err}
		}
		if !ok {
			continue
		}
		if err := fn(ev); err != nil {
			return err
		}
	}
	if err := index.Error(); err != nil {
		return fmt.Errorf("mvcc: events: %w", err)
	}
	return nil
}

// event makes the event that a row of the index names, from its version. Rows are hints: ok is
// false if the version is not there, as when the key's range left this node.
func (c *cursor) event(key []byte, rev int64, sub uint32) (ev Event, ok bool, err error) {
	ev = Event{Revision: rev, Sub: sub}
	c.seek = appendVersionKey(c.seek[:0], key, rev, sub)
	if !c.it.SeekPrefixGE(c.seek) || !bytes.Equal(c.it.Key(), c.seek) {
		return ev, false, c.it.Error()
	}
	r := row{modRevision: rev}
	if err := c.readVersion(&r, withValue); err != nil {
		return ev, false, fmt.Errorf("mvcc: event of %q at %d: %w", key, rev, err)
	}
	if ev.Delete = r.tombstone; ev.Delete {
		ev.Kv = &mvccpb.KeyValue{Key: bytes.Clone(key), ModRevision: rev}
	} else if ev.Kv, err = r.keyValue(key); err != nil {
		return ev, false, err
	}
	ev.Origin = r.origin
	ev.Origin.Mark(ev.Kv)
	return ev, true, nil
}

// before returns the key-value that precedes the event just made, or nil. It is in the next rows, so it takes no seek.
func (c *cursor) before(key []byte, rev int64) (kv *mvccpb.KeyValue, err error) {
	if invariants.Enabled {
		defer c.verifyBefore(key, rev, &kv, &err)
	}
	for c.it.Next() {
		r, err := c.current(key, rev-1, withValue)
		if err != nil {
			return nil, err
		}
		if r.modRevision < rev { // or a transaction has changed the key twice
			return r.keyValue(key)
		}
	}
	return nil, c.it.Error()
}

// verifyBefore compares the result of before with a seek.
func (c *cursor) verifyBefore(key []byte, rev int64, got **mvccpb.KeyValue, failed *error) {
	r, seekErr := c.seekVersion(key, rev-1, withValue)
	if want, err := r.keyValue(key); errors.Join(*failed, seekErr, err) == nil && !equalKeyValues(*got, want, false) {
		invariants.Failf("the row before %q at %d has %s, and a seek finds %s", key, rev, formatKeyValue(*got), formatKeyValue(want))
	}
}

// NoPrevious is the argument of PickEventsOf for events without PrevKv.
func NoPrevious(int64) bool { return false }

// PrevKV returns the key-value of a key just before a revision: what a watcher
// with prev_kv gets for a live event. Nil if there was none. ErrCompacted.
func (s *Store) PrevKV(key []byte, rev int64) (kv *mvccpb.KeyValue, err error) {
	if invariants.Enabled {
		defer s.plainAt(rev-1).verifyGet(key, &kv, &err)
	}
	l := Latest{s, rev - 1}
	return l.Get(key)
}
