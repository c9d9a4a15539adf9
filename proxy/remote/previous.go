package remote

import (
	"errors"

	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/proxy/watch"
)

// followPreviousLocked subscribes again to the feeds whose demand for previous versions has changed.
func (f *Feeds) followPreviousLocked() {
	version := f.watch.PreviousDemand().Version()
	if version == f.mu.previousVersion {
		return
	}
	f.mu.previousVersion = version
	for _, id := range f.feedsLocked(func(_ uint64, x *feed) bool { return x.previous != f.watch.PreviousDemand().Overlaps(x.desc.Span()) }) {
		f.resubscribeLocked(id)
	}
}

// Previous reads the version of a key at a revision, for prev_kv. What is forgotten is
// mvcc.ErrCompacted.
func (h *History) Previous(key []byte, rev int64) (*mvccpb.KeyValue, error) {
	r := h.Feeds.r
	point := pointOf(key)
	for try := 0; ; try++ {
		d := r.cfg.Lookup(key)
		var kv *mvccpb.KeyValue
		var err error
		switch {
		case r.elsewhere.Load() == 0 || d != nil && r.IsHere(d.RangeId):
			kv, err = h.Here.Previous(key, rev)
		case d == nil:
			err = &rangepb.Error{Kind: rangepb.Stale}
		default:
			piece := rangepb.Piece{RangeID: d.RangeId, Epoch: d.Epoch, Start: point.Start, End: point.End, Resolve: rev}
			var v mvcc.OpenView
			if v, err = r.View(rev, []rangepb.Piece{piece}); err == nil {
				kv, err = v.Get(key)
				err = errors.Join(err, v.Close())
			}
		}
		if !isKind(err, rangepb.Stale) && !isUnresolved(err) || try == previousTries {
			return kv, err
		}
		if d != nil {
			r.suspect(d.RangeId)
		}
		if err := h.pauseIfLater(later(err)); r.ctx.Err() != nil {
			return nil, err
		}
	}
}

// previousTries last some seconds: a watcher that asked for previous versions waits for a
// range that is split, or moves.
const previousTries = 60

// errVisited ends a Reread whose visitor wants no more.
var errVisited = errors.New("remote: no more events are wanted")

// Reread implements watch.Versions. It holds one page of each node, and waits for a range as Previous does.
func (h *History) Reread(span rangepb.Span, from mvcc.Place, deletes bool, visit func(*mvcc.Event) bool) error {
	for try := 0; ; try++ {
		pieces, err := h.pieces([]rangepb.Span{span}, from.Revision, func(_, _ []byte) bool { return false })
		if err != nil {
			err = later(err)
		} else {
			err = h.changes(pieces, from, from.Revision, true, func(mvcc.PendingSpan) bool { return deletes }, func(e *mvcc.Event) error {
				if !visit(e) {
					return errVisited
				}
				try, from.Sub = 0, e.Sub+1
				return nil
			})
		}
		if errors.Is(err, errVisited) {
			return nil
		}
		if !errors.Is(h.pauseIfLater(err), watch.ErrLater) || try == previousTries || h.Feeds.r.ctx.Err() != nil {
			return err
		}
	}
}
