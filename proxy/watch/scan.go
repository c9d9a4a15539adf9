package watch

import (
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// Scan is one read of history. It says how much it needs, so that no more is fetched from other nodes.
type Scan struct {
	// Pick may see rows of other keys than those of Spans too. Take gets the events that it wants.
	Spans       []rangepb.Span
	After, UpTo int64
	Pick        func(mvcc.EventRow) (want, more bool)
	Take        func(mvcc.Event) error
	// The replica that is read may be behind the one that Config.EventsComplete speaks for. If it
	// has not written out a deletion for which Needs is true, the error is ErrLater.
	Needs func(mvcc.PendingSpan) bool

	// Floors has the keys that may lack events above After. The read must not include more of them than Spans do.
	Floors mvcc.Thresholds
	// Revisions is how many revisions with events the read usually takes, or 0.
	Revisions int
	// Previous reports whether the next page should carry previous versions.
	Previous func() bool
	// Stop is asked before a page is fetched, and ends the read if it returns true. Pick has seen
	// every row below the revision.
	Stop func(revision int64) bool
}
