package remote

import (
	"cmp"
	"math"
	"slices"
	"sort"

	"github.com/hawser-kv/hawser/proto/rangepb"
)

// feedList has what the replica of one range has applied and some feed has not sent yet. It exists
// while the range has feeds. feeds.mu guards it.
type feedList struct {
	feeds []*feed
	// entries ascend. One that does not begin where the one before it ends follows a gap.
	entries []*feedEntry
	// appended is the size of all entries so far, without previous versions.
	appended int64
	// span and upTo are those of the last chunk. The range has had that span after the revision since.
	span        rangepb.Span
	since, upTo int64
}

// noPosition is the position of a feed that holds nothing in its list. It gets one in its next turn.
const noPosition = math.MaxInt64

// start returns the position for a subscriber that has the events up to a revision, given the
// replica's state. If the list does not reach back that far, the subscriber has to read history in
// any case, and continues at the end. So does one from before a split, which may reject the wider span.
func (l *feedList) start(rev int64, span rangepb.Span, resolved int64) int64 {
	if len(l.entries) > 0 && l.span.Equal(span) && rev >= max(l.since, l.entries[0].after) {
		return rev
	}
	return max(rev, resolved, l.upTo)
}

// unsent returns the entries after the feed's position.
func (f *feed) unsent() []*feedEntry {
	entries := f.list.entries
	return entries[sort.Search(len(entries), func(i int) bool { return entries[i].upTo > f.position }):]
}

// backlog returns the size of the entries that the stream has yet to send, without previous versions.
func (st *feedStream) backlog() (bytes int64) {
	for _, f := range st.feeds { // in any order: summed
		if unsent := f.unsent(); len(unsent) > 0 {
			bytes += f.list.appended - unsent[0].offset
		}
	}
	return bytes
}

// trimLocked removes the entries that all feeds of a list have passed.
func (all *feeds) trimLocked(l *feedList) {
	slowest := int64(noPosition)
	for _, f := range l.feeds {
		slowest = min(slowest, f.position)
	}
	for ; len(l.entries) > 0 && l.entries[0].upTo <= slowest; l.entries[0], l.entries = nil, l.entries[1:] {
		all.mu.bytes -= l.entries[0].charged
		l.entries[0].charged = 0
	}
}

// shedLocked keeps the lists within their budget. The stream with the largest backlog loses all of it.
func (all *feeds) shedLocked() {
	for all.mu.bytes > all.budget {
		st := slices.MaxFunc(all.mu.streams, func(a, b *feedStream) int { return cmp.Compare(a.backlog(), b.backlog()) })
		st.pressure.lostBacklog()
		for _, f := range st.feeds { // in any order: one with a backlog is in line for a turn already
			if len(f.unsent()) > 0 {
				f.position = noPosition
				all.trimLocked(f.list)
			}
		}
	}
}
