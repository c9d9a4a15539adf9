package snapshot

import (
	"errors"
	"fmt"

	"github.com/cockroachdb/pebble/v2"

	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// EdgeError reports that the engine cannot read the rows at one end of a span.
type EdgeError struct {
	Span rangepb.Span
	// AtEnd is set for the end of the span, and clear for its start.
	AtEnd bool
	Err   error
}

func (e *EdgeError) Error() string {
	return fmt.Sprintf("the rows at an edge of %v are unreadable: %v", e.Span, e.Err)
}

func (e *EdgeError) Unwrap() error { return e.Err }

// CheckEdges makes the seeks that Pebble makes to excise a span's versions. It must pass before an
// excise: Pebble takes a failed seek for the end of a table, and would drop the table's rows beyond
// the span as well.
func CheckEdges(db pebble.Reader, span rangepb.Span) error {
	lower, upper := mvcc.VersionSpan(span.Start, endOf(span))
	for _, atEnd := range []bool{false, true} {
		it, err := db.NewIter(nil)
		if err != nil {
			return err
		}
		if atEnd {
			it.SeekGE(upper)
		} else {
			it.SeekLT(lower)
		}
		if err := errors.Join(it.Error(), it.Close()); err != nil {
			return &EdgeError{Span: span, AtEnd: atEnd, Err: err}
		}
	}
	return nil
}
