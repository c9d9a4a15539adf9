package remote

import (
	"fmt"
	"reflect"
	"strings"
	"testing"

	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/tests/support/bubble"
)

// A delete holds its latches while it confirms that the ranges without counted keys are empty.
func TestRoundTripsOfASparseDelete(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		const ranges = 1000
		var requests []*mvcc.Request
		starts := []string{""}
		for i := 1; i < ranges; i++ {
			if starts = append(starts, fmt.Sprintf("k%04d", i)); i%2 == 1 {
				requests = append(requests, putOf(starts[i], "v"))
			}
		}
		store, last := storeAfter(t, requests...)
		l := newLayout(starts, []uint64{2})
		var pieces []rangepb.Piece
		var cuts [][]byte
		for _, d := range l.ranges {
			pieces = append(pieces, rangepb.Piece{RangeID: d.RangeId, Epoch: d.Epoch, Start: d.Start, End: d.Span().End, Resolve: last})
			cuts = append(cuts, d.Start)
		}
		r := newRanges(t, l.config(fakeWire{2: {t: t, store: store}}))
		new(slowLink).install(r)
		v, err := r.View(last, pieces)
		must(t, err)
		// The put has its range scanned too.
		effects := []mvcc.Effect{{Key: []byte("k"), Tombstone: true, Count: ranges / 2}, {Key: cuts[501], Sub: ranges / 2, Version: 1}}
		want, err := mvcc.CutSpans(store.Latest(), effects, cuts)
		must(t, err)
		trips := roundTrips(func() {
			_, err = v.Count([]byte("k"), nil)
			must(t, err)
			effects, err = mvcc.CutSpans(v, effects, cuts)
		})
		t.Logf("%d round trips", trips)
		if err != nil || len(want) != ranges/2+1 || !reflect.DeepEqual(effects, want) || trips > 20 {
			t.Errorf("%d effects of %d (%v) in %d round trips", len(effects), len(want), err, trips)
		}
		must(t, v.Close())
	})
}

// No read waits for a round trip per range or per key.
func TestRoundTripsOfReads(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		const ranges, keysPerRange, lease = 100, 10, 7
		var requests []*mvcc.Request
		var keys [][]byte
		starts := []string{""}
		for i := range ranges * keysPerRange {
			put := putOf(fmt.Sprintf("k%04d", i), strings.Repeat("v", 100))
			put.Put.Lease = lease
			requests, keys = append(requests, put), append(keys, put.Put.Key)
			if i > 0 && i%keysPerRange == 0 {
				starts = append(starts, string(put.Put.Key))
			}
		}
		store, last := storeAfter(t, requests...)
		l := newLayout(starts, []uint64{2})
		var pieces []rangepb.Piece
		for _, d := range l.ranges {
			pieces = append(pieces, rangepb.Piece{RangeID: d.RangeId, Epoch: d.Epoch, Start: d.Start, End: d.Span().End, Resolve: last})
		}
		scan := func(limit int64) func(*Ranges, *view) (int, error) {
			return func(_ *Ranges, v *view) (n int, err error) {
				err = v.Scan([]byte{}, nil, mvcc.ScanOptions{Limit: limit}, func(*mvccpb.KeyValue) (bool, error) {
					n++
					return int64(n) != limit, nil
				})
				return n, err
			}
		}
		for _, tt := range []struct {
			name       string
			read       func(*Ranges, *view) (int, error)
			want, most int
		}{
			{"list", scan(0), len(keys), 4},
			{"list with a limit", scan(900), 900, 5},
			{"list within one range", scan(5), 5, 1},
			{"count", func(_ *Ranges, v *view) (int, error) {
				n, err := v.Count([]byte{}, nil)
				return int(n), err
			}, len(keys), 1},
			{"wide delete", func(_ *Ranges, v *view) (n int, err error) {
				var cuts [][]byte
				for _, p := range pieces {
					cuts = append(cuts, p.Start)
				}
				all, err := v.Count(keys[1], nil)
				must(t, err)
				parts, err := mvcc.CutSpans(v, []mvcc.Effect{{Key: keys[1], End: []byte("l"), Tombstone: true, Count: all}}, cuts)
				for _, part := range parts[1:] {
					if part.Count == keysPerRange {
						n++
					}
				}
				return n, err
			}, ranges - 1, 2},
			{"count of other keys than before", func(_ *Ranges, v *view) (int, error) {
				_, err := v.Count([]byte{}, nil)
				must(t, err)
				n, err := v.Count(keys[3], keys[25])
				return int(n), err
			}, 22, 2},
			{"keys that overflow an answer", func(r *Ranges, v *view) (n int, err error) {
				r.cfg.ChunkBytes = 500
				var spans []mvcc.Access
				for _, key := range keys {
					spans = append(spans, mvcc.Access{Start: key, End: pointOf(key).End})
				}
				r.Prefetch(v, spans, false)
				for _, key := range keys {
					if kv, err := v.Get(key); err != nil || kv == nil {
						return n, err
					}
					n++
				}
				return n, nil
			}, len(keys), 2},
			{"revoke", func(_ *Ranges, v *view) (int, error) {
				effects, err := mvcc.EvaluateRevokeWithin(v, lease, keys, 0, []mvcc.Access{{Write: true}})
				return len(effects), err
			}, len(keys), 1 + ranges/headReads},
			{"hash", func(r *Ranges, _ *view) (int, error) {
				there, here := mvcc.NewHasher(0), mvcc.NewHasher(0)
				must(t, store.HashVersions([]byte{}, nil, last, -1, here))
				err := r.HashVersions(last, -1, pieces, there)
				here.EndWalk()
				there.EndWalk()
				return int(here.Sum() ^ there.Sum()), err
			}, 0, 4 * (1 + ranges/hashReads)}, // the test's nodes answer with three entries at a time
			{"resolved revisions", func(r *Ranges, _ *view) (n int, err error) {
				err = r.ResolvedAll(append([]rangepb.Piece(nil), pieces...), func(uint64, int64) { n++ })
				return n, err
			}, ranges, 1},
		} {
			r := newRanges(t, l.config(fakeWire{2: {t: t, store: store}}))
			new(slowLink).install(r)
			v, err := r.View(last, pieces)
			must(t, err)
			var got int
			trips := roundTrips(func() { got, err = tt.read(r, v.(*view)) })
			if err != nil || got != tt.want || trips > tt.most {
				t.Errorf("%s: %d, %v in %d round trips; want %d in at most %d", tt.name, got, err, trips, tt.want, tt.most)
			}
			must(t, v.Close())
		}
	})
}
