package keyspace

import (
	"context"
	"errors"
	"time"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/internal/tenancy"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/proxy/remote"
	"github.com/hawser-kv/hawser/proxy/router"
	"github.com/hawser-kv/hawser/proxy/watch"
)

const (
	// pinAttempts bounds the request timeouts that a pin waits for large deletions to be
	// materialised.
	pinAttempts = 20
	// changesPatience is how long a read of changes may make no progress, for the same reason.
	changesPatience = 10 * time.Minute
	// maxChangesPause bounds the pause between two tries, each of which may read a part in vain.
	maxChangesPause = time.Second
)

// PinSpan pins the versions of [start, end) that are not compacted, at the current revision. A nil end is that of the
// keyspace. It leaves out the history below the floor, which it reads once it has the revision. local is not called
// for a keyspace without replicas.
func (k *Keyspace) PinSpan(ctx context.Context, local remote.LocalPin, start, end []byte, floor func() int64) (at router.Point, pinned mvcc.PinnedVersions, _ error) {
	return k.Pin(ctx, local, start, end, func(p *router.Point, pieces []rangepb.Piece) []rangepb.Piece {
		p.Compacted = max(p.Compacted, min(floor(), p.Revision))
		return pieces
	})
}

// PinAbove is PinSpan for the whole keyspace, with a floor for each key.
func (k *Keyspace) PinAbove(ctx context.Context, local remote.LocalPin, byKey func(router.Point) mvcc.Thresholds) (router.Point, mvcc.PinnedVersions, error) {
	return k.Pin(ctx, local, []byte{}, nil, func(p *router.Point, pieces []rangepb.Piece) []rangepb.Piece {
		return tenancy.SplitByFloors(byKey(*p), pieces)
	})
}

// Pin pins [start, end) at the current revision. applyFloors raises the point's compacted revision, or
// returns pieces with floors. It is called again if a compaction overtakes the pin.
func (k *Keyspace) Pin(ctx context.Context, local remote.LocalPin, start, end []byte,
	applyFloors func(*router.Point, []rangepb.Piece) []rangepb.Piece) (at router.Point, pinned mvcc.PinnedVersions, _ error) {
	for attempt := 1; ; attempt++ {
		resolved := false
		err := k.Router.OpenSpan(ctx, start, end, func(p router.Point, pieces []rangepb.Piece) (err error) {
			resolved, at = true, k.aboveRecoveries(p, rangepb.Span{Start: start, End: end})
			if err := k.checkLoaded(p); err != nil {
				return err
			}
			pieces = applyFloors(&at, pieces)
			pinned, err = k.Ranges.PinVersions(ctx, local, at.Revision, at.Compacted, pieces)
			return err
		})
		switch {
		case pinned != nil: // The router's timeout may have raced with the pin.
			return at, pinned, nil
		case !resolved || !errors.Is(err, router.ErrTimeout) || ctx.Err() != nil || attempt == pinAttempts:
			return at, nil, err
		}
	}
}

// aboveRecoveries returns a point as a copy of a span must take it: the history before a recovery of its keys is
// compacted (R21).
func (k *Keyspace) aboveRecoveries(p router.Point, span rangepb.Span) router.Point {
	p.Compacted = max(p.Compacted, min(k.recoveries.Load().Floor(span), p.Revision))
	return p
}

// Resolve returns the current revision, and the ranges of a span as a read at that revision needs them.
func (k *Keyspace) Resolve(ctx context.Context, span rangepb.Span) (at router.Point, all []rangepb.Piece, err error) {
	err = k.Router.OpenSpan(ctx, append([]byte{}, span.Start...), span.End, func(p router.Point, pieces []rangepb.Piece) error {
		at, all = k.aboveRecoveries(p, span), pieces
		return k.checkLoaded(p)
	})
	return at, all, err
}

// ReadChanges visits the events of a span with after < revision <= upTo, starting with the pieces of Resolve.
// When ranges split, merge or move, it continues after the last event with the new ones.
func (k *Keyspace) ReadChanges(ctx context.Context, span rangepb.Span, pieces []rangepb.Piece, after, upTo int64, visit func(*mvcc.Event) error) error {
	next, progressed := mvcc.Place{Revision: after + 1}, time.Now()
	for {
		from := next
		err := k.History.Changes(pieces, from, upTo, func(e *mvcc.Event) error {
			next = mvcc.Place{Revision: e.Revision, Sub: e.Sub + 1}
			return visit(e)
		})
		if next != from {
			progressed = time.Now()
		}
		if !errors.Is(err, watch.ErrLater) {
			return err
		}
		stalled := time.Since(progressed)
		if stalled > changesPatience {
			return router.ErrTimeout
		}
		if !background.Sleep(ctx, min(stalled/2, maxChangesPause)) {
			return ctx.Err()
		}
		if _, pieces, err = k.Resolve(ctx, span); err != nil {
			return err
		}
		for i := range pieces {
			pieces[i].Resolve = min(pieces[i].Resolve, upTo)
		}
	}
}
