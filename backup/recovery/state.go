package recovery

import (
	"bytes"
	"cmp"
	"context"

	"github.com/cockroachdb/pebble/v2"

	"github.com/hawser-kv/hawser/mvcc"
)

// readError is a failure to read a piece's source, as opposed to one of the visitor.
type readError struct{ error }

func (e readError) Unwrap() error { return e.error }

// scan visits the keys of a piece that are live at a revision, in order. count is told the revision of each
// change, also of the later ones. A span deletion counts as one.
func (e *evidence) scan(ctx context.Context, p *piece, revision int64, count func(revision int64), visit func(*mvcc.Version) error) error {
	if p.source == nil {
		return nil
	}
	var logged changes
	logged.include(&p.source.tail, p.Span, 0)
	logged.include(&p.source.on.pending, p.Span, 0)
	logged.include(&e.decided, p.Span, p.certain()) // A deposed leader's Resolve may have passed some.
	logged.sort()
	logged.dropCopies()
	for _, d := range logged.spans {
		count(d.Revision)
	}
	// done is the last key whose state at the revision was seen.
	var done []byte
	take := func(v *mvcc.Version) error {
		if count(v.Revision); v.Revision > revision || bytes.Equal(v.Key, done) {
			return nil
		}
		if done = append(done[:0], v.Key...); v.Tombstone || logged.hides(v, revision) {
			return nil
		}
		return visit(v)
	}
	// takeLogged takes the logged versions that sort before v, or all if v is nil.
	takeLogged := func(v *mvcc.Version) (err error) {
		for ; err == nil && len(logged.points) > 0 && (v == nil || compareVersions(&logged.points[0], v) < 0); logged.points = logged.points[1:] {
			err = take(&logged.points[0])
		}
		return err
	}
	err := eachStored(ctx, p, func(v *mvcc.Version) error {
		if err := takeLogged(v); err != nil {
			return err
		}
		return take(v)
	})
	if err == nil {
		err = takeLogged(nil)
	}
	return err
}

// eachStored visits the version rows of a piece.
func eachStored(ctx context.Context, p *piece, visit func(*mvcc.Version) error) error {
	lower, upper := mvcc.VersionSpan(p.Start, p.End)
	it, err := p.source.on.DB.NewIter(&pebble.IterOptions{LowerBound: lower, UpperBound: upper, SkipPoint: mvcc.IsHeadKey})
	if err != nil {
		return err
	}
	defer it.Close() // Its error is that of it.Error.
	var v mvcc.Version
	for ok := it.First(); ok; ok = it.Next() {
		row, err := it.ValueAndErr()
		if err == nil {
			err = v.DecodeRow(it.Key(), row)
		}
		if err != nil {
			return readError{err}
		}
		if err := cmp.Or(ctx.Err(), visit(&v)); err != nil {
			return err
		}
	}
	if err := it.Error(); err != nil {
		return readError{err}
	}
	return nil
}
