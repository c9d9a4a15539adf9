package mvcc

import (
	"fmt"
	"math/rand/v2"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/internal/invariants"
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
			if left := (prefetch{h.s, h.rev, h.s.recent.cleared.Load()}).walk(cold); (len(left) > 0) != descending {
				t.Errorf("beside %s, one seek leaves %d keys", key(exists), len(left))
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
		plain.itemsFor(nil, nil)
		most = max(most, len(quick.sorted))
		applied, at, wide := rev-30-rng.Int64N(9), rev-rng.Int64N(5), rng.IntN(100)
		// The narrow interval touches an end of the last write, or just misses it.
		edge := []int{int(effs[0].Key[0]) - 2, key}[rng.IntN(2)] + rng.IntN(2)
		start, end := []byte{byte(edge)}, []byte{byte(edge + 2)}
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
			case 3, 4, 5, 6:
				n, err := v.Count(start, end)
				seen = append(seen, n, err)
			case 7, 8, 9, 10:
				must(t, v.Scan(start, end, ScanOptions{}, func(kv *mvccpb.KeyValue) (bool, error) { seen = append(seen, kv.ModRevision); return true, nil }))
			case 11, 12, 13, 14:
				seen = append(seen, o.Touches(start, end))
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

// countedHeads is a view that counts the keys that are read.
type countedHeads struct {
	View
	reads int
}

func (v *countedHeads) Head(key []byte) (Head, error) {
	v.reads++
	return v.View.Head(key)
}

func TestPutsBehindACompareOfAnIntervalGetTheirVersions(t *testing.T) {
	h, rng := newHistory(t), rand.New(rand.NewPCG(1, 2))
	key := func(i int) string { return fmt.Sprintf("%02d", i) }
	for _, i := range []int{3, 10, 11, 19} {
		h.put(key(i), "old")
	}
	spared := 0
	for range 3000 {
		h.s.ReleaseMemory()
		c := &pb.Compare{Key: []byte(key(rng.IntN(24))), RangeEnd: []byte(key(rng.IntN(24))), Target: pb.Compare_CompareTarget(rng.IntN(5)), Result: pb.Compare_CompareResult(rng.IntN(6) % 4)}
		switch rng.IntN(6) {
		case 0:
			c.RangeEnd = []byte{0}
		case 1:
			c.TargetUnion = &pb.Compare_Version{Version: 1}
		case 2:
			c.TargetUnion = &pb.Compare_CreateRevision{CreateRevision: h.rev}
		}
		txn := &pb.TxnRequest{Compare: []*pb.Compare{c}}
		for i := range 24 {
			txn.Success = append(txn.Success, opPut(key(i)))
		}
		txn.Failure = txn.Success
		view := &countedHeads{View: h.s.Latest()}
		got, err := Evaluate(view, &Request{Txn: txn}, h.env)
		must(t, err)
		want, err := Evaluate(h.s.Latest(), &Request{Txn: then(txn.Success...)}, h.env)
		must(t, err)
		if !reflect.DeepEqual(got.Effects, want.Effects) {
			t.Fatalf("behind %v the effects are %v, want %v", c, got.Effects, want.Effects)
		}
		spared += 24 - view.reads
	}
	if spared == 0 && !invariants.Enabled {
		t.Error("no read was spared")
	}
	guarded := then(opPut("a"), opPut("b"), opPut("c"))
	guarded.Compare = []*pb.Compare{{Key: []byte("a"), RangeEnd: []byte("c")}}
	if cold := h.s.ColdReads(&Request{Txn: guarded}); len(cold) != 1 || string(cold[0].Key) != "c" {
		t.Errorf("the prefetch reads %v", cold)
	}
}

func TestLongRunOfPutsSeesWhatItsTransactionHasChanged(t *testing.T) {
	const n = 2 * maxSearchedEffects
	h := newHistory(t)
	key := func(i int) string { return fmt.Sprintf("%03d", i) }
	for _, i := range []int{0, n / 2, n - 1, n} {
		h.put(key(i), "old")
	}
	// A delete to the end of the keyspace may precede a put of the same key (etcd/T3).
	for _, deleteAt := range []int{0, 1, n / 2, n - 1, n, n + 1} {
		for _, spanKeys := range []int64{0, 1} {
			txn := then()
			for i := range n + 1 {
				if i == deleteAt {
					txn.Success = append(txn.Success, opDelete(key(i), "\x00"))
				}
				txn.Success = append(txn.Success, opPut(key(i)))
			}
			env := h.env
			env.SpanKeys = spanKeys
			result, err := Evaluate(h.s.Latest(), &Request{Txn: txn}, env)
			must(t, err)
			for _, e := range result.Effects {
				survives := slices.Contains([]string{key(0), key(n / 2), key(n - 1), key(n)}, string(e.Key)) && string(e.Key) < key(deleteAt)
				if !e.Tombstone && (e.Version == 2) != survives {
					t.Errorf("after a delete from %d, %s gets version %d", deleteAt, e.Key, e.Version)
				}
			}
		}
	}
}

func TestWalkOverNeighboursPrefetchesWhatSeeksFind(t *testing.T) {
	db, s := openSeparatingStore(t, vfs.NewMem(), NoHost, Options{})
	defer func() { must(t, db.Close()) }()
	h, rng := &history{t: t, s: s, rev: 1, env: Env{Compacted: -1, Current: 1}}, rand.New(rand.NewPCG(1, 2))
	key := func(i int) string { return fmt.Sprintf("%03d", i/2) + "\x00"[:i%2] }
	walked := map[bool]int{}
	for round := range 150 {
		for range 4 {
			switch i := rng.IntN(400); rng.IntN(8) {
			case 0:
				h.do(&Request{Txn: then(opDelete(key(i), key(i+rng.IntN(9))))})
			case 1:
				h.put(key(i), strings.Repeat("v", LargeRowBytes+i))
			default:
				h.put(key(i), fmt.Sprint(round))
			}
		}
		if round%40 == 0 {
			must(t, db.Flush())
		}
		r := &Request{Txn: then()}
		for i, stride := rng.IntN(300), 1+rng.IntN(8); len(r.Txn.Success) < minGapReads+8; i += 1 + rng.IntN(stride) {
			put := opPut(key(i))
			put.GetRequestPut().PrevKv = rng.IntN(4) == 0
			r.Txn.Success = append(r.Txn.Success, put)
		}
		s.recent.clear()
		want, err := Evaluate(s.Latest(), r, h.env)
		must(t, err)
		walked[len(prefetch{s, h.rev, s.recent.cleared.Load()}.walk(s.ColdReads(r))) == 0]++
		got, err := Evaluate(s.Latest(), r, h.env)
		must(t, err)
		if !reflect.DeepEqual(got.Effects, want.Effects) || !proto.Equal(got.Txn, want.Txn) {
			t.Fatalf("round %d: the effects are %.500v, want %.500v", round, got.Effects, want.Effects)
		}
	}
	if min(walked[true], walked[false]) < 20 {
		t.Errorf("the walks that reach the last key, or do not: %v", walked)
	}
}
