package remote

import (
	"bytes"
	"context"
	"maps"
	"slices"
	"sync/atomic"

	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/hawser-kv/hawser/internal/invariants"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

const (
	// batchKeyBytes ends a batch that has long keys.
	batchKeyBytes = 256 << 10
	// prefetchBytes is how much prefetch holds before it stops asking for what did not fit in an
	// answer. Keys that are left then have large values, and are read when they are needed.
	prefetchBytes = 16 << 20
	// headReads are in flight at once for Heads.
	headReads = 32
	// valueReads are in flight at once for scanKeys. Each holds up to a chunk.
	valueReads = 16
)

// pointBatch is keys of one piece that are read at one revision, in one message.
type pointBatch struct {
	piece    *rangepb.Piece
	revision int64
	keysOnly bool
	keys     [][]byte
	keyBytes int
	// versions are those of the first keys, nil for a key that has none.
	versions []*mvccpb.KeyValue
}

// read asks for the keys that have no answer yet, and returns the bytes that came. If the values
// are large, only the first keys are answered.
func (b *pointBatch) read(ctx context.Context, r *Ranges) (size int, err error) {
	ops := make([]*rangepb.ReadOp, 0, len(b.keys))
	for _, key := range b.keys[len(b.versions):] {
		ops = append(ops, &rangepb.ReadOp{Span: pointOf(key), KeysOnly: b.keysOnly})
	}
	out, err := r.read(ctx, b.piece, b.revision, r.cfg.ChunkBytes, ops...)
	if err != nil {
		return 0, err
	}
	for i, res := range out.Results {
		rows, err := rowsOf(res, rangepb.Span{Start: ops[i].Span.Start, End: ops[i].Span.End})
		if err != nil {
			return size, failed(rangepb.Unresolved, b.piece.RangeID, err)
		}
		b.versions, size = append(b.versions, append(rows, nil)[0]), size+len(res.GetRows())
	}
	return size, nil
}

// batchesOf divides those of some keys, which ascend, that are remote and not prefetched into batches.
func (v *view) batchesOf(keys [][]byte, keysOnly bool) (batches []*pointBatch) {
	var b *pointBatch
	for _, key := range keys {
		if _, known := v.points[string(key)]; known {
			continue
		}
		if b == nil || len(b.keys) == pointsAtOnce || b.keyBytes >= batchKeyBytes || !b.piece.Span().Contains(key) {
			p := v.partOf(key)
			if p == nil || p.local {
				continue
			}
			b = &pointBatch{piece: &p.piece, revision: v.rev, keysOnly: keysOnly}
			batches = append(batches, b)
		}
		b.keys, b.keyBytes = append(b.keys, key), b.keyBytes+len(key)
	}
	return batches
}

// Prefetch implements router.Ranges. A view of this node alone needs none.
func (r *Ranges) Prefetch(open mvcc.OpenView, spans []mvcc.Access, headsOnly bool) {
	if v, ok := open.(*view); ok {
		if headsOnly {
			v.useHeads()
		}
		v.prefetch(spans)
	}
}

// prefetch asks for the keys among the spans that are not known yet, all at once: one by one each would cost a
// message and its answer.
func (v *view) prefetch(spans []mvcc.Access) {
	var keys [][]byte
	for _, s := range spans {
		if mvcc.IsOneKey(s.Start, s.End) {
			keys = append(keys, s.Start)
		}
	}
	slices.SortFunc(keys, bytes.Compare)
	batches := v.batchesOf(slices.CompactFunc(keys, bytes.Equal), v.headsOnly)
	if len(batches) == 0 || len(batches) == 1 && len(batches[0].keys) == 1 {
		return
	}
	var held atomic.Int64
	// Whoever needs a key that was not read asks again, and gets the error.
	_ = v.r.parallel(len(batches), aheadCounts, func(i int) error {
		for b := batches[i]; ; {
			size, err := b.read(v.ctx, v.r)
			if held.Add(int64(size)) >= prefetchBytes || err != nil || len(b.versions) == len(b.keys) {
				return err
			}
		}
	})
	if v.points == nil {
		v.points = make(map[string]*mvccpb.KeyValue, len(keys))
	}
	for _, b := range batches {
		for j, kv := range b.versions {
			v.points[string(b.keys[j])] = kv
		}
	}
	if invariants.Enabled {
		v.verifyPoints(batches)
	}
}

// useHeads has Get omit the values of remote keys from now on.
// Heads that came with a latch are not read again.
func (v *view) useHeads() {
	v.headsOnly = true
	v.points = make(map[string]*mvccpb.KeyValue)
	for i := range v.parts {
		switch p := &v.parts[i]; {
		case p.piece.Heads == nil:
		case !p.local:
			maps.Copy(v.points, p.piece.Heads.ByKey)
		case invariants.Enabled:
			v.verifyHeads(&p.piece)
		}
	}
}

// scanKeys visits those of the keys, which ascend, that are live.
func (v *view) scanKeys(keys [][]byte, opt mvcc.ScanOptions, fn func(*mvccpb.KeyValue) (bool, error)) error {
	return v.eachVersion(keys, opt, valueReads, func(_ []byte, kv *mvccpb.KeyValue) (bool, error) {
		if kv == nil {
			return true, nil
		}
		if opt.KeysOnly {
			kv.Value = nil
		}
		return fn(kv)
	})
}

// eachVersion visits some keys, which ascend, with their versions, or nil for a key that is not live. Remote
// ones are read in batches, of which width are in flight at once.
func (v *view) eachVersion(keys [][]byte, opt mvcc.ScanOptions, width int, fn func(key []byte, kv *mvccpb.KeyValue) (bool, error)) (err error) {
	batches := v.batchesOf(keys, opt.KeysOnly)
	for _, key := range keys {
		var kv *mvccpb.KeyValue
		if len(batches) == 0 || !bytes.Equal(batches[0].keys[0], key) {
			kv, err = v.Get(key)
		} else if kv, err = v.takeFirst(batches[:min(len(batches), width)], opt.Pacer); len(batches[0].keys) == 0 {
			batches = batches[1:]
		}
		if err != nil {
			return err
		}
		if invariants.Enabled {
			verifyVersion(key, kv)
		}
		if more, err := fn(key, kv); err != nil || !more {
			return err
		}
	}
	return nil
}

// takeFirst removes the first key from the first batch and returns its version. If that needs a read,
// the other batches are read with it. pacer may be nil.
func (v *view) takeFirst(batches []*pointBatch, pacer mvcc.Pacer) (*mvccpb.KeyValue, error) {
	b := batches[0]
	if len(b.versions) == 0 {
		if pacer != nil {
			pacer.Pause()
		}
		err := v.r.parallel(len(batches), len(batches), func(i int) (err error) {
			if len(batches[i].versions) == 0 {
				_, err = batches[i].read(v.ctx, v.r)
			}
			return err
		})
		if err != nil {
			return nil, err
		}
	}
	kv := b.versions[0]
	b.keys = b.keys[1:]
	b.versions = b.versions[1:]
	return kv, nil
}

// Head implements mvcc.View.
func (v *view) Head(key []byte) (mvcc.Head, error) { return mvcc.HeadByGet(v, key) }

// Batch implements mvcc.View.
func (v *view) Batch() mvcc.BatchReader { return v }

// Heads implements mvcc.BatchReader.
func (v *view) Heads(keys [][]byte, visit func(key []byte, h mvcc.Head)) error {
	return v.eachVersion(keys, mvcc.ScanOptions{KeysOnly: true}, headReads, func(key []byte, kv *mvccpb.KeyValue) (bool, error) {
		visit(key, mvcc.HeadOf(kv))
		return true, nil
	})
}
