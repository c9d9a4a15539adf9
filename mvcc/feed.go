package mvcc

import (
	"bytes"
	"cmp"
	"slices"
	"sort"
)

// EventsLimit bounds what is read of the revision index at once: it ends before a row once
// there are as many bytes of keys and values, or as many rows were walked, whosever they
// are.
type EventsLimit struct {
	Bytes, Rows int
	// Previous asks for the events' PrevKv, whose values count too.
	Previous bool
}

// EventsPart is a part of the events of some spans.
type EventsPart struct {
	// Events in the order of (revision, sub).
	Events []Event
	// Bytes is the size of their keys and values.
	Bytes int
	// Next is where the rest begins, above the last revision that was asked for if there
	// is none.
	Next Place
	// Pending are the deletions whose events may be missing, in the order of their revisions.
	Pending []PendingSpan
}

// ReadEvents returns the events of the keys of spans, which are in key order and apart,
// from a place on up to a revision, or the first of them. Errors are those of Events.
// pause, which may be nil, is called now and then, and ends it with its error.
func (s *Store) ReadEvents(spans []Access, from Place, upTo int64, limit EventsLimit, pause func() error) (part EventsPart, err error) {
	// The list first: what has left it is in the engine.
	part.Pending = s.pending.all().spans(func(p *pendingDeletion) bool {
		return from.Revision <= p.rev && p.rev <= upTo && slices.ContainsFunc(spans, func(a Access) bool { return p.touches(a.Start, a.End) })
	})
	part.Next = Place{Revision: max(from.Revision, upTo+1)}
	rows := 0
	var paused error
	err = s.walkEvents(spans, from, upTo, func(int64) bool { return limit.Previous }, func(row EventRow) (want, more bool) {
		if rows > 0 && (rows >= limit.Rows || part.Bytes >= limit.Bytes) {
			part.Next = Place{row.Revision, row.Sub}
			return false, false
		}
		if rows++; rows%eventsWithoutPause == 0 && pause != nil {
			if paused = pause(); paused != nil {
				return false, false
			}
		}
		return inSpans(spans, row.Key), true
	}, func(e Event) error {
		part.Events = append(part.Events, e)
		part.Bytes += len(e.Kv.Key) + len(e.Kv.Value) + len(e.PrevKv.GetValue())
		return nil
	})
	return part, cmp.Or(err, paused)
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
	for p := range s.pending.all().touching(start, end) {
		spans = append(spans, PendingSpan{p.start, p.end, p.rev})
	}
	return spans
}

// spans returns the chosen deletions.
func (l pendingList) spans(chosen func(*pendingDeletion) bool) (spans []PendingSpan) {
	for p := range l.each() {
		if chosen(p) {
			spans = append(spans, PendingSpan{p.start, p.end, p.rev})
		}
	}
	return spans
}
