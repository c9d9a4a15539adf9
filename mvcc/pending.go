package mvcc

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"sync"
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2"
	"google.golang.org/protobuf/encoding/protowire"

	"github.com/hawser-kv/hawser/internal/durable"
	"github.com/hawser-kv/hawser/mvcc/counts"
	"github.com/hawser-kv/hawser/proto/fields"
)

// A deletion of very many keys is applied as one row, a *pending deletion*: every
// version of a key in its span that is older than its revision is dead for reads at
// or above that revision. Its cost does not depend on the number of keys. In the
// background it is turned into what other deletions are, a tombstone and an event
// for each key (MaterialiseStep), some keys at a time, and shrinks as it goes.
//
//	Apply            row, counts, pendings.list: the keys are gone for readers
//	commit           the row is in the engine
//	MaterialiseStep  tombstones, events, lease index; the row begins behind them
//	...              the same for readers whichever of the two says so
//	last step        the row goes
//
// A step begins after the commit. Its rows would be in the engine before the row, and
// before what else its revision changes: a crash in between would leave a part of a
// revision, which a start takes for all of it, and the row would undo the steps.
//
// Readers see no difference. They take the list before they open their iterator:
// then what a step moves from the list to the engine meanwhile is in one of the two,
// or in both. Who needs the rows themselves (the revision index, the hash, a
// compaction) has to wait: see EventsComplete and ErrPending.
type pendings struct {
	// list is nearly always empty.
	list atomic.Pointer[pendingList]

	mu   sync.Mutex // held by who changes the list
	step sync.Mutex // held by a step: one at a time

	leases pendingLeases
}

// all returns the list, which must not be changed.
func (p *pendings) all() pendingList { return *p.list.Load() }

// pendingDeletion is what is left of the deletion of a span.
type pendingDeletion struct {
	rev int64
	sub uint32 // the first of the deletion: with rev it names the row
	// next is the sub of the first key that is left, and left the number of reserved subs
	// (span_count.go).
	next uint32
	left int64
	// [start, end) is the span that is left, end nil for the end of the keyspace;
	// lower and upper are the same among the prefixes of version keys.
	start, end   []byte
	lower, upper []byte
	// blocked: it cannot be written out while this process lives (Store.Block).
	blocked bool
	// inherited: it was pending when the store was opened.
	inherited bool
}

// ErrPending: a deletion of a span at or below the revision is not yet turned into
// rows, which the caller needs. It will be, soon; ask again.
var ErrPending = errors.New("mvcc: a large deletion is still being written out")

// Rows, under durable.MVCCMetaPrefix:
//
//	"pending." | revision (8) | sub (4) -> format (1) | next sub | keys left | start length, start | [end]
const pendingName = "pending."

const (
	pendingFormat byte = 1
	// pendingFormatToEnd is that of a span without an end.
	pendingFormatToEnd byte = 2
)

func newPending(rev int64, e *Effect) pendingDeletion {
	p := pendingDeletion{rev: rev, sub: e.Sub, next: e.Sub, left: e.Count, end: bytes.Clone(e.End)}
	p.begin(e.Key)
	return p
}

// begin makes the span begin at key.
func (p *pendingDeletion) begin(key []byte) {
	p.start = bytes.Clone(key)
	p.lower, p.upper = VersionSpan(p.start, p.end)
}

func (p *pendingDeletion) key() []byte {
	k := binary.BigEndian.AppendUint64(durable.MVCCMeta(pendingName), uint64(p.rev))
	return binary.BigEndian.AppendUint32(k, p.sub)
}

func (p *pendingDeletion) value() []byte {
	format := pendingFormat
	if p.end == nil {
		format = pendingFormatToEnd
	}
	v := binary.AppendUvarint([]byte{format}, uint64(p.next))
	v = binary.AppendUvarint(v, uint64(p.left))
	return append(protowire.AppendBytes(v, p.start), p.end...)
}

// decodePending reads a row; rest is its key behind the name.
func decodePending(rest, row []byte) (p pendingDeletion, err error) {
	d := fields.Reader{Rest: row}
	format, next, left, start := d.Byte(), d.Uvarint(), d.Uvarint(), d.Bytes()
	if len(rest) == 12 {
		p.rev, p.sub = int64(binary.BigEndian.Uint64(rest)), binary.BigEndian.Uint32(rest[8:])
	}
	p.next, p.left = uint32(next), int64(left)
	if format == pendingFormat {
		p.end = bytes.Clone(d.Rest)
	}
	p.begin(start)
	whole := format == pendingFormat && !d.Bad || format == pendingFormatToEnd && d.Done()
	if !whole || p.rev <= 0 || next > math.MaxUint32 || p.next < p.sub || left > math.MaxUint32 || len(start) == 0 || emptyInterval(p.start, p.end) {
		return p, fmt.Errorf("%w: pending deletion %x: %x", errCorruptRow, rest, row)
	}
	return p, nil
}

// covers says whether the key with a prefix lies in the span.
func (p *pendingDeletion) covers(prefix []byte) bool {
	return bytes.Compare(p.lower, prefix) <= 0 && bytes.Compare(prefix, p.upper) < 0
}

// readPending returns the deletions that an engine has stored, up to the first unreadable one.
func readPending(r pebble.Reader) (list []pendingDeletion, err error) {
	err = visitMeta(r, pendingName, func(rest, row []byte) error {
		d, err := decodePending(rest, row)
		if d.inherited = true; err == nil {
			list = append(list, d)
		}
		return err
	})
	return list, err
}

// set replaces what is known of a deletion, or drops it.
func (p *pendings) set(d pendingDeletion, keep bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	list := p.all()
	if keep {
		list = list.with(d)
	} else {
		list = list.without(&d)
	}
	p.list.Store(&list)
}

// hasDeletion says whether the engine had the deletion of a span when it was opened:
// what is left of it, or its first event. Then it is applied once more, and what is
// written out of it must not become pending again.
func (s *Store) hasDeletion(p *pendingDeletion) (has bool, err error) {
	if p.rev > s.recent.known {
		return false, nil
	}
	if s.pending.all().has(p) {
		return true, nil
	}
	epoch := s.reader.indexEpoch.Load()
	lower := appendEventKey(nil, p.rev, p.sub, nil)
	it, err := s.db.NewIter(&pebble.IterOptions{LowerBound: lower, UpperBound: appendEventKey(nil, p.rev, p.sub+1, nil)})
	if err != nil {
		return false, fmt.Errorf("mvcc: events of a deletion: %w", err)
	}
	if !s.reader.indexIntactSince(epoch) {
		has, err = hasVersionAt(s.db, p.start, p.end, Place{p.rev, p.sub})
		return has, errors.Join(err, it.Close())
	}
	has = it.First()
	return has, errors.Join(it.Error(), it.Close())
}

// change is what the deletion does to the counts. It counts below the GC threshold too: a replica
// that a compaction has overtaken keeps its versions until it has caught up.
func (p *pendingDeletion) change(k keyScanner) counts.Change {
	rev := p.rev
	return counts.Change{Key: p.start, End: p.end, Live: func(start, end []byte) (n int64, err error) {
		err = k.r.withSpan(start, end, func(c *cursor) error { return c.count(&n, rev-1, 0, nil) })
		return n, err
	}}
}

// PendingStats says what of the deletions of spans is not written out yet.
type PendingStats struct {
	// Spans is how many they are, and Blocked how many of these never will be while
	// this process lives (Block).
	Spans, Blocked int
	// Keys are those of them that are left, and BlockedKeys those of the blocked.
	Keys, BlockedKeys int64
	// Oldest is the revision of the oldest, 0 if there is none.
	Oldest int64
}

// add takes in the figures of later deletions.
func (st *PendingStats) add(later PendingStats) {
	st.Oldest = cmp.Or(st.Oldest, later.Oldest)
	st.Spans += later.Spans
	st.Blocked += later.Blocked
	st.Keys += later.Keys
	st.BlockedKeys += later.BlockedKeys
}

func (p *pendingDeletion) stats() PendingStats {
	keys := max(p.left, 1) // its count may be used up before its span is
	st := PendingStats{Spans: 1, Keys: keys, Oldest: p.rev}
	if p.blocked {
		st.Blocked, st.BlockedKeys = 1, keys
	}
	return st
}

// PendingStats returns what is not written out yet.
func (s *Store) PendingStats() PendingStats { return s.pending.all().stats() }

// Pending returns the number of keys whose deletion is not written out yet, but for
// what is blocked.
func (s *Store) Pending() int64 {
	st := s.PendingStats()
	return st.Keys - st.BlockedKeys
}

// PendingSpans returns the number of spans whose deletion is not written out yet, but
// for those that are blocked. Each read of a version looks through them.
func (s *Store) PendingSpans() int {
	st := s.PendingStats()
	return st.Spans - st.Blocked
}

// PendingFrom returns the revision of the oldest deletion that is not written out,
// blocked or not, math.MaxInt64 if all are.
func (s *Store) PendingFrom() int64 { return s.pending.all().from(nil, nil, 0) }

// EventsComplete returns the revision up to which the revision index has all events
// above after of the keys of [start, end), end empty for the end of the keyspace, that
// were applied: math.MaxInt64 if nothing is pending there.
func (s *Store) EventsComplete(start, end []byte, after int64) int64 {
	if rev := s.pending.all().from(start, end, after); rev != latestRevision {
		return rev - 1
	}
	return latestRevision
}

// touches says whether the span has keys of [start, end), end empty for the end of the
// keyspace.
func (p *pendingDeletion) touches(start, end []byte) bool {
	return (len(end) == 0 || bytes.Compare(p.start, end) < 0) && (p.end == nil || bytes.Compare(start, p.end) < 0)
}
