package remote

import (
	"slices"
	"sync"
	"sync/atomic"

	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/proto/rangewire"
)

const (
	// pieceBytes is about the size of a feed's messages. Each must pass a full link before the client takes
	// the feed for stalled.
	pieceBytes = 64 << 10
	// maxRevisionBytes of one revision are sent in a feed. A larger one is left to history, which comes in pages.
	maxRevisionBytes = 8 << 20
	// maxFedPreviousBytes bounds the previous values of one revision, except that one value is never cut.
	maxFedPreviousBytes = 4 << 20
	// entryBytes is what a feedEntry and its place in the list take.
	entryBytes = 160
	// numbersBytes is enough for the flags, numbers and lengths of nearly any version in an event.
	numbersBytes = 32
)

// feedEntry is a part of a chunk with the events of at most one revision. It keeps them only in their
// encoded form, since the events themselves would pin the Raft messages that brought them.
type feedEntry struct {
	span        rangepb.Span
	after, upTo int64
	events      []byte
	// withPrevious is events with their previous versions, or nil if they have none. The first feed
	// that wants it sets it, through readPrevious.
	withPrevious []byte
	readPrevious sync.Once
	// previousBytes is the memory of withPrevious, also for a feed that has left the entry out.
	previousBytes atomic.Int64
	// Guarded by feeds.mu: offset is what its list had appended before it. charged is what the budget
	// counts for it, and 0 once it has left the list.
	offset, charged int64
}

// encodeEvents encodes events with their PrevKv, which take about size bytes beside their numbers.
func encodeEvents(events []mvcc.Event, size int) []byte {
	b := slices.Grow([]byte(nil), size+len(events)*numbersBytes)
	for i := range events {
		b = rangewire.AppendEventWithPrevious(b, &events[i], events[i].PrevKv)
	}
	return b
}

// entriesOf encodes a chunk. A revision of more than limit bytes becomes a gap.
func entriesOf(c rangepb.FeedChunk, events []mvcc.Event, limit int) (entries []*feedEntry) {
	for {
		n, size := 0, 0
		for ; n < len(events) && events[n].Revision == events[0].Revision; n++ {
			size += len(events[n].Kv.Key) + len(events[n].Kv.Value)
		}
		e := &feedEntry{span: c.Span, after: c.After, upTo: c.UpTo}
		if n < len(events) {
			e.upTo = events[0].Revision
		}
		if size+n*numbersBytes > limit {
			e.after = e.upTo
		} else {
			e.events = encodeEvents(events[:n], size)
		}
		entries = append(entries, e)
		if c.After, events = e.upTo, events[n:]; len(events) == 0 {
			return entries
		}
	}
}

// encodingWithPrevious returns the entry's events with their previous versions. A version that cannot be
// read, such as a compacted one, is left out: the client asks for it when it needs it, and learns the reason.
func (e *feedEntry) encodingWithPrevious(ranges Ranges) []byte {
	e.readPrevious.Do(func() {
		events, _ := rangewire.DecodeEvents(e.events) // The client reports what is malformed.
		size := 0
		for i := 0; i < len(events) && size < maxFedPreviousBytes; i++ {
			if x := &events[i]; !x.Span && (x.Delete || x.Kv.CreateRevision < x.Revision) {
				if kv, err := ranges.Previous(x.Kv.Key, x.Revision-1); err == nil && kv != nil {
					x.PrevKv, size = kv, size+len(kv.Key)+len(kv.Value)
				}
			}
		}
		if size > 0 {
			e.withPrevious = encodeEvents(events, len(e.events)+size)
			e.previousBytes.Store(int64(cap(e.withPrevious)))
		}
	})
	if e.withPrevious == nil {
		return e.events
	}
	return e.withPrevious
}

// adjoining returns a copy of the first entries that one message can have: they follow on each other,
// are of one span, and are not large together.
func adjoining(entries []*feedEntry) []*feedEntry {
	n := min(len(entries), 1)
	for size := 0; n < len(entries) && size < pieceBytes && entries[n].after == entries[n-1].upTo && entries[n].span.Equal(entries[0].span); n++ {
		size += len(entries[n].events)
	}
	return slices.Clone(entries[:n])
}

// piece joins what the feed carries of the first entries until that fills a message, and returns how many entries
// it took. filter is the version of the feed's filter if that has left out an event, and otherwise 0.
// The bytes are valid until the stream's next turn.
func (f *feed) piece(entries []*feedEntry, ranges Ranges) (events []byte, n int, filter uint64) {
	st := f.stream
	for st.buffer = st.buffer[:0]; n < len(entries) && len(st.buffer) < pieceBytes; n++ {
		b := f.filter.apply(entries[n].events)
		if len(b) < len(entries[n].events) {
			filter = f.filter.version
		}
		if f.previous && len(b) > 0 {
			b = f.filter.apply(entries[n].encodingWithPrevious(ranges))
		}
		if n == 0 && (len(b) >= pieceBytes || len(entries) == 1) {
			return b, 1, filter
		}
		if len(b) >= pieceBytes {
			break // It goes alone, without a copy.
		}
		st.buffer = append(st.buffer, b...)
	}
	return st.buffer, n, filter
}
