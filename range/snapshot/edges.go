package snapshot

import (
	"context"
	"errors"
	"fmt"

	"github.com/cockroachdb/pebble/v2"

	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/range/engine"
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

// ExciseChecker is the part of *engine.Engine that makes an excise safe.
type ExciseChecker interface {
	CheckExcise(lower, upper []byte) error
	// GuardExcise runs an excise, and guards its reads.
	GuardExcise(span pebble.KeyRange, excise func() error) error
}

// CheckEdges must pass before a span's versions are excised, or Pebble may drop rows beyond the
// span as well. A table that cannot be cut gives an *EdgeError.
func CheckEdges(x ExciseChecker, span rangepb.Span) error {
	err := x.CheckExcise(VersionsOf(span))
	if cut, ok := errors.AsType[*engine.CutError](err); ok {
		return &EdgeError{Span: span, AtEnd: cut.AtUpper, Err: err}
	}
	return err
}

// excise drops the rows of a span and adds the tables, if any, in one step.
func (in *Incoming) excise(db *pebble.DB, span pebble.KeyRange, tables ...string) error {
	return in.excises.GuardExcise(span, func() error {
		if len(tables) == 0 {
			return db.Excise(context.Background(), span)
		}
		_, err := db.IngestAndExcise(context.Background(), tables, nil, nil, span)
		return err
	})
}
