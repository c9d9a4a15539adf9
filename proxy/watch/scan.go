package watch

import (
	"github.com/hawser-kv/hawser/internal/storage/gc"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// ScanHistory is a History that reads pages from other nodes. It is told how much a read needs, so
// that it fetches no more.
type ScanHistory interface {
	History
	Scan(*Scan) error
}

// Scan is one read of history. The fields up to Take are the arguments of SpanHistory.PickEventsOf.
type Scan struct {
	Spans       []rangepb.Span
	After, UpTo int64
	Needs       func(mvcc.PendingSpan) bool
	Pick        func(mvcc.EventRow) (want, more bool)
	Take        func(mvcc.Event) error

	// Floors has the keys that may lack events above After. The read must not include more of them than Spans do.
	Floors gc.Thresholds
	// Revisions is how many revisions with events the read usually takes, or 0.
	Revisions int
	// Previous reports whether the next page should carry previous versions. nil: none should.
	Previous func() bool
	// Stop is asked before a page is fetched, and ends the read if it returns true. Pick has seen
	// every row below the revision. May be nil.
	Stop func(revision int64) bool
}
