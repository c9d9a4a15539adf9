package mvcc

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"go.etcd.io/etcd/api/v3/mvccpb"
)

func TestABatchOfNewKeysFindsTheOneThatExists(t *testing.T) {
	const n = maxSearchedEffects
	h := newHistory(t)
	for _, descending := range []bool{false, true} {
		for _, exists := range []int{0, 1, n / 2, n, n + 1} {
			key := func(i int) string { return fmt.Sprintf("%t/%d/%03d", descending, exists, i) }
			h.put(key(exists), "old")
			h.s.ReleaseMemory()
			txn := then()
			for i := 1; i <= n; i++ {
				txn.Success = append(txn.Success, opPut(key(i)))
			}
			if descending {
				slices.Reverse(txn.Success)
			}
			cold := h.s.ColdReads(&Request{Txn: txn})
			if got := h.s.inOneGap(cold); got != (!descending && (exists < 1 || exists > n)) {
				t.Errorf("beside %s, the keys are in one gap: %t", key(exists), got)
			}
			h.s.Prefetch(cold, h.rev)
			txn.Success = append(txn.Success, opPut(key(n+1)), opPut(key(0))) // the last gets an overlay
			result, err := Evaluate(h.s.Latest(), &Request{Txn: txn}, h.env)
			must(t, err)
			for _, e := range result.Effects {
				if (e.Version == 2) != (string(e.Key) == key(exists)) {
					t.Errorf("%s gets version %d", e.Key, e.Version)
				}
			}
		}
	}
}

func TestSortedWritesOfAnOverlayReadAsItsTree(t *testing.T) {
	base, rng := newHistory(t).s.Latest(), rand.New(rand.NewPCG(1, 2))
	base.s.damaged.Store(true) // No evaluation would make these effects, so their counts are not the store's.
	quick, plain, most := NewOverlay(), NewOverlay(), 0
	for rev := int64(100); rev < 700; rev++ {
		effs, key := make([]Effect, minSortedEffects-1+rng.IntN(4)), rng.IntN(150)
		for i := range effs {
			key += (49 + rng.IntN(100)) / 50 // a few repeat
			effs[i] = Effect{Key: []byte{byte(key)}, Sub: uint32(i), Version: 1, Lease: 1}
		}
		quick.Add(rev, effs)
		plain.Add(rev, effs)
		plain.allItems()
		most = max(most, len(quick.sorted))
		applied, at, wide := rev-30-rng.Int64N(9), rev-rng.Int64N(5), rng.IntN(100)
		read := func(o *Overlay) (seen []any) {
			o.Applied(applied)
			v := &overlayView{o: o, base: base, rev: at}
			switch wide {
			case 0:
				n, err := v.Count(nil, nil)
				seen = append(seen, n, err)
			case 1:
				must(t, v.Scan(nil, nil, ScanOptions{}, func(kv *mvccpb.KeyValue) (bool, error) { seen = append(seen, kv.ModRevision); return true, nil }))
			case 2:
				seen = append(seen, o.Touches([]byte{byte(key)}, nil))
			}
			for k := range 256 {
				e, modified := v.lookup([]byte{byte(k)})
				seen = append(seen, e, modified)
			}
			return seen
		}
		if !slices.Equal(read(quick), read(plain)) {
			t.Fatalf("the overlays differ at %d of %d", at, rev)
		}
	}
	if most != maxSortedWrites {
		t.Errorf("at most %d writes were sorted", most)
	}
}
