package mvcc

import (
	"bytes"
	"cmp"
	"errors"
	"slices"
	"sort"

	"go.etcd.io/etcd/api/v3/mvccpb"
)

// EventsLimit bounds what is read of the revision index at once: it ends before a row once
// there are as many bytes of keys and values, or as many rows were walked, whosever they
// are.
type EventsLimit struct {
	Bytes, Rows int
	// Revisions, unless 0, ends the read once so many whole revisions have events.
	Revisions int
}

// EventsPart is a part of the events of some spans.
type EventsPart struct {
	// Events in the order of (revision, sub).
	Events []Event
	// Next is where the rest begins, above the last revision that was asked for if there
	// is none.
	Next Place
	// Pending are the deletions whose events may be missing, in the order of their revisions.
	Pending []PendingSpan
}

// UpTo returns the revision at or below which all events are in.
func (p *EventsPart) UpTo() int64 { return p.Next.Revision - 1 }

// ReadEvents returns the events of the keys of spans, which are in key order and apart,
// from a place on up to a revision, or the first of them. Errors are those of Events.
// pause, which may be nil, is called now and then, and ends it with its error.
func (s *Store) ReadEvents(spans []Access, from Place, upTo int64, limit EventsLimit, pause func() error) (part EventsPart, err error) {
	// The list first: what has left it is in the engine.
	for _, p := range s.pending.all() {
		if from.Revision <= p.rev && p.rev <= upTo && slices.ContainsFunc(spans, func(a Access) bool { return p.touches(a.Start, a.End) }) {
			part.Pending = append(part.Pending, PendingSpan{p.start, p.end, p.rev})
		}
	}
	err = s.readEvents(&part, spans, from, upTo, limit, pause, func(row EventRow) bool { return inSpans(spans, row.Key) })
	return part, err
}

// ErrLargeRevision: one revision has more than the limit.
var ErrLargeRevision = errors.New("mvcc: a revision has more events than are read at once")

// FeedEvents returns what a replica with the keys of [start, end), end nil for the end of
// the keyspace, gives of them as it applies it, read from the revision index: all events
// with after < revision <= upTo, or of the first whole revisions among these; in place of
// those of a deletion that is not written out the one of the span, or of what is left of
// it. Errors are those of Events, and ErrLargeRevision.
func (s *Store) FeedEvents(start, end []byte, after, upTo int64, limit EventsLimit) (part EventsPart, err error) {
	// The list first: what a step moves from it to the engine meanwhile is in both.
	list := s.pending.list.Load()
	err = s.readEvents(&part, []Access{{Start: start, End: end}}, Place{Revision: after + 1}, upTo, limit, nil, func(row EventRow) bool {
		return bytes.Compare(row.Key, start) >= 0 && (end == nil || bytes.Compare(row.Key, end) < 0) && !list.names(row.Revision, row.Sub, row.Key)
	})
	if err != nil {
		return part, err
	}
	if part.Next.Sub > 0 { // whole revisions
		part.Next.Sub = 0
		part.Events = slices.DeleteFunc(part.Events, func(e Event) bool { return e.Revision >= part.Next.Revision })
		if part.UpTo() <= after {
			return part, ErrLargeRevision
		}
	}
	if list != nil {
		part.Events = list.appendEvents(part.Events, start, end, after, part.UpTo())
	}
	return part, nil
}

// appendEvents merges the events of the deletions of keys of [start, end) with after <
// revision <= upTo into others.
func (l *pendingList) appendEvents(events []Event, start, end []byte, after, upTo int64) []Event {
	before := len(events)
	for i := range *l {
		p := &(*l)[i]
		if p.rev <= after || p.rev > upTo || !p.touches(start, end) {
			continue
		}
		e := Event{Delete: true, Revision: p.rev, Sub: p.nextSub(), Span: true, SpanEnd: p.end}
		key := p.start
		if bytes.Compare(key, start) < 0 {
			key = start
		}
		if end != nil && (p.end == nil || bytes.Compare(end, p.end) < 0) {
			e.SpanEnd = end
		}
		e.Kv = &mvccpb.KeyValue{Key: key, ModRevision: p.rev}
		events = append(events, e)
	}
	if len(events) > before {
		slices.SortStableFunc(events, func(a, b Event) int {
			return cmp.Or(cmp.Compare(a.Revision, b.Revision), cmp.Compare(a.Sub, b.Sub))
		})
	}
	return events
}

// readEvents adds to part the events that wants picks, all of which are in spans.
func (s *Store) readEvents(part *EventsPart, spans []Access, from Place, upTo int64, limit EventsLimit, pause func() error, wants func(EventRow) bool) error {
	part.Next = Place{Revision: max(from.Revision, upTo+1)}
	rows, size := 0, 0
	revisions, last := 0, int64(0)
	var paused error
	err := s.walkEvents(spans, from, upTo, func(row EventRow) (want, more bool) {
		if rows > 0 && (rows >= limit.Rows || size >= limit.Bytes || limit.Revisions > 0 && revisions >= limit.Revisions && row.Revision > last) {
			part.Next = Place{row.Revision, row.Sub}
			return false, false
		}
		if rows++; rows%eventsWithoutPause == 0 && pause != nil {
			if paused = pause(); paused != nil {
				return false, false
			}
		}
		return wants(row), true
	}, func(e Event) (bool, error) {
		part.Events = append(part.Events, e)
		size += len(e.Kv.Key) + len(e.Kv.Value)
		if e.Revision > last {
			revisions, last = revisions+1, e.Revision
		}
		return true, nil
	})
	return cmp.Or(err, paused)
}

// eventsWithoutPause take some tens of microseconds.
const eventsWithoutPause = 64

// inSpans reports whether one of the spans, in key order and apart, has the key.
func inSpans(spans []Access, key []byte) bool {
	i := sort.Search(len(spans), func(i int) bool { return spans[i].End == nil || bytes.Compare(key, spans[i].End) < 0 })
	return i < len(spans) && bytes.Compare(spans[i].Start, key) <= 0
}

// PendingSpan is the deletion of a span, or what is left of it, whose events the revision
// index does not have yet.
type PendingSpan struct {
	Start, End []byte // End nil: to the end of the keyspace
	Revision   int64
}

// PendingIn returns the deletions of keys of [start, end), end empty for the end of the
// keyspace, that are pending, in the order of their revisions.
func (s *Store) PendingIn(start, end []byte) (spans []PendingSpan) {
	for _, p := range s.pending.all() {
		if p.touches(start, end) {
			spans = append(spans, PendingSpan{p.start, p.end, p.rev})
		}
	}
	return spans
}
