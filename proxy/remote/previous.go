package remote

import (
	"errors"
	"iter"
	"slices"

	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/proto/rangewire"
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
		// Without a stream the feed waits for its next attempt, which asks for what is wanted then.
		if node := f.mu.feeds[id].node; f.mu.streams[node] != nil {
			f.wantLocked(node, id)
		}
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
		case h.hasPreviousHere(key):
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

// Bounds of one call of PreviousVersions.
const (
	// previousReads are in flight at once. Each answer has at most a chunk and one value.
	previousReads = 32
	// previousShares is the number of reads that a window is spread over, so that each part fits
	// in an answer.
	previousShares = 8
)

// PreviousVersions is a watch.VersionsReader. For ranges without a replica here, it sends one read per
// revision and range, all at the same time. What it fails to read is left to Previous, which retries.
func (h *History) PreviousVersions(wanted iter.Seq2[[]byte, int64]) map[watch.KeyAt]*mvccpb.KeyValue {
	r := h.Feeds.r
	if r.elsewhere.Load() == 0 {
		return h.localVersions(wanted)
	}
	batches := h.batchesOf(wanted)
	if len(batches) == 0 {
		return h.localVersions(wanted)
	}
	_ = r.parallel(len(batches), previousReads, func(i int) error {
		_, _ = batches[i].read(r.ctx, r) // Previous meets a failure again, and reports it.
		return nil
	})
	versions := make(map[watch.KeyAt]*mvccpb.KeyValue)
	for _, b := range batches {
		for i, kv := range b.versions {
			versions[watch.KeyAt{Key: string(b.keys[i]), Revision: b.revision}] = kv
		}
	}
	return versions
}

// batchesOf returns the reads for the first versions of remote ranges, or none if the very first
// is local.
func (h *History) batchesOf(wanted iter.Seq2[[]byte, int64]) (batches []*pointBatch) {
	r, total := h.Feeds.r, 0
	for key, rev := range wanted {
		d := r.cfg.Lookup(key)
		if d == nil || r.IsHere(d.RangeId) {
			if total == 0 {
				return nil
			}
			continue
		}
		i := slices.IndexFunc(batches, func(b *pointBatch) bool {
			return b.revision == rev && b.piece.RangeID == d.RangeId && b.piece.Epoch == d.Epoch && b.keyBytes < batchKeyBytes
		})
		if i < 0 {
			if i = len(batches); i == previousReads {
				break
			}
			piece := rangepb.Piece{RangeID: d.RangeId, Epoch: d.Epoch, Start: d.Start, End: d.Span().End, Resolve: rev}
			batches = append(batches, &pointBatch{piece: piece, revision: rev})
		}
		batches[i].add(key)
		total++
	}
	var parts []*pointBatch
	share := min(max((total+previousShares-1)/previousShares, 1), rangewire.MaxReadOps)
	for _, b := range batches {
		for keys := range slices.Chunk(b.keys, share) {
			parts = append(parts, &pointBatch{piece: b.piece, revision: b.revision, keys: keys})
		}
	}
	return parts[:min(len(parts), previousReads)]
}
