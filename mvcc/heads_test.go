package mvcc

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

func TestRandomHistoriesWithLargeValuesEqualTheModel(t *testing.T) {
	for seed := range uint64(2) {
		rng := rand.New(rand.NewPCG(seed, 77))
		u := &storeUnderTest{t: t, rng: rng, m: newModel(), fs: vfs.NewCrashableMem(), overlay: NewOverlay(), lag: int(seed) * 20, applied: 1}
		u.separates = true
		u.open()
		u.m.leases = map[int64]bool{-2: true, 1: true, 2: true}
		g := requestMaker{rng, u.m}
		for i := range 700 {
			r := g.request()
			if r.Put != nil && len(r.Put.Value) > 0 && !g.one(4) {
				r.Put.Value = bytes.Repeat(r.Put.Value, LargeRowBytes/2<<(i%5)) // from 2 KiB they are compressed
			}
			u.s.Prefetch(u.s.ColdReads(r), u.applied)
			u.do(r)
			switch {
			case i%7 == 0:
				u.checkReads()
			case i%11 == 0:
				u.checkEvents()
			case i%50 == 3:
				u.checkLeases()
			case i%150 == 4:
				u.crash()
			case i%80 == 5:
				u.compact()
			}
		}
		if !u.s.reader.heads.exist.Load() || u.db.Metrics().BlobFiles.LiveCount == 0 {
			t.Error("no value was separated")
		}
		if err := u.db.Close(); err != nil {
			t.Fatal(err)
		}
	}
}

// coldHistory has 100 keys with large values in blob files, and nothing in memory. reads counts
// the reads of blob files.
func coldHistory(t *testing.T) (h *history, reads *atomic.Int64) {
	reads = new(atomic.Int64)
	fs := errorfs.Wrap(vfs.NewMem(), errorfs.InjectorFunc(func(op errorfs.Op) error {
		if op.Kind == errorfs.OpFileReadAt && strings.HasSuffix(op.Path, ".blob") {
			reads.Add(1)
		}
		return nil
	}))
	db, s := openSeparatingStore(t, fs, NoHost, Options{})
	t.Cleanup(func() { must(t, db.Close()) })
	h = &history{t: t, s: s, rev: 1, env: Env{Compacted: -1, Current: 1}}
	for i := range 100 + 2*maxHeadSteps {
		key := fmt.Appendf(nil, "k%02d", min(i, 99))
		h.do(&Request{Put: &pb.PutRequest{Key: key, Value: make([]byte, 4<<10), Lease: 7}})
	}
	must(t, db.Flush())
	s.recent.clear()
	reads.Store(0)
	return h, reads
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func headRowCount(t *testing.T, s *Store) (n int) {
	it, err := s.db.NewIter(nil)
	must(t, err)
	for ok := it.First(); ok; ok = it.Next() {
		if IsHeadKey(it.Key()) {
			n++
		}
	}
	must(t, it.Close())
	return n
}

func TestWritesAndKeyScansReadNoLargeValue(t *testing.T) {
	h, reads := coldHistory(t)
	all := &pb.RangeRequest{Key: []byte("k"), RangeEnd: []byte("l"), KeysOnly: true}
	kvs := h.list(all).Kvs
	if len(kvs) != 100 || kvs[5].ModRevision != 7 || kvs[5].Lease != 7 || kvs[99].Version != 2*maxHeadSteps+1 {
		t.Errorf("keys: %s", show(kvs...))
	}
	if n, err := h.s.Latest().Count([]byte("k10"), []byte("k20")); n != 10 || err != nil {
		t.Errorf("count %d, %v", n, err)
	}
	e := h.do(&Request{Put: &pb.PutRequest{Key: []byte("k01")}}).Effects[0]
	if e.Version != 2 || e.CreateRevision != 3 || e.OldLease != 7 || e.Prior.Revision != 3 {
		t.Errorf("put: %+v", e)
	}
	guarded := then(opPut("k02"))
	guarded.Compare = []*pb.Compare{{Key: []byte("k02"), Target: pb.Compare_MOD, TargetUnion: &pb.Compare_ModRevision{ModRevision: 4}}}
	if !h.txn(guarded).Succeeded {
		t.Error("the guarded update failed")
	}
	h.do(&Request{DeleteRange: &pb.DeleteRangeRequest{Key: []byte("k"), RangeEnd: []byte("l")}})
	if n := reads.Load(); n != 0 {
		t.Errorf("%d reads of blob files", n)
	}
	if n := headRowCount(t, h.s); n != 0 {
		t.Errorf("%d head rows outlive their keys", n)
	}
	old := h.list(&pb.RangeRequest{Key: []byte("k03"), Revision: 50}).Kvs
	if len(old) != 1 || len(old[0].Value) != 4<<10 || reads.Load() == 0 {
		t.Errorf("a get found %d keys with %d reads of blob files", len(old), reads.Load())
	}
}

func TestPrefetchSparesTheEvaluationItsReads(t *testing.T) {
	h, _ := coldHistory(t)
	for _, r := range []*Request{
		{Put: &pb.PutRequest{Key: []byte("k01")}},
		{Put: &pb.PutRequest{Key: []byte("k01"), PrevKv: true}},
		{DeleteRange: &pb.DeleteRangeRequest{Key: []byte("k02")}},
		{Txn: then(opPut("k03"), opPut("k04"))},
	} {
		cold := h.s.ColdReads(r)
		if len(cold) == 0 {
			t.Fatalf("%v: nothing is cold", r.message())
		}
		h.s.Prefetch(cold, h.rev)
		if left := h.s.ColdReads(r); len(left) > 0 {
			t.Errorf("%v: %v are still cold", r.message(), left)
		}
		// Without an engine, any read of it would panic.
		db := h.s.reader.db
		h.s.reader.db = nil
		_, err := Evaluate(h.s.Latest(), r, h.env)
		h.s.reader.db = db
		must(t, err)
	}
}

func TestHeadRowsBeginWithTheFirstSeparatedValue(t *testing.T) {
	db, s := openSeparatingStore(t, vfs.NewMem(), NoHost, Options{})
	defer func() { must(t, db.Close()) }()
	h := &history{t: t, s: s, rev: 1, env: Env{Compacted: -1, Current: 1}}
	check := func(wantFormat byte, wantRows int) {
		t.Helper()
		format, err := s.readFormat()
		if rows := headRowCount(t, s); err != nil || format != wantFormat || rows != wantRows {
			t.Fatalf("format %d (%v) with %d head rows, want %d with %d", format, err, rows, wantFormat, wantRows)
		}
	}
	large := strings.Repeat("v", LargeRowBytes)
	// A value of cluster version 1 has no head row.
	h.put("old", large)
	lower, upper := VersionSpan(nil, nil)
	it, err := db.NewIter(&pebble.IterOptions{LowerBound: lower, UpperBound: upper})
	must(t, err)
	for ok := it.First(); ok; ok = it.Next() {
		if IsHeadKey(it.Key()) {
			must(t, db.Delete(it.Key(), nil))
		}
	}
	must(t, it.Close())
	must(t, db.Set(storeFormatKey, []byte{storeFormat}, nil))
	s.reader.heads.exist.Store(false)
	h.put("small", "v")
	check(storeFormat, 0)
	h.put("new", large)
	check(storeFormatHeads, 1)

	// A snapshot brings only versions.
	r := s.Replace(nil, nil, 0)
	b := db.NewBatch()
	must(t, r.Begin(b))
	must(t, b.Commit(pebble.NoSync))
	must(t, r.Finish())
	check(storeFormatHeads, 2)
	if n, err := s.Garbage(); n != 0 || err != nil {
		t.Errorf("%d versions are garbage, %v", n, err)
	}
	_, err = Open(db, NoHost, Options{})
	must(t, err)
	check(storeFormatHeads, 2)
}

func TestPrefetchedAbsenceEndsWithTheFirstVersion(t *testing.T) {
	h, _ := coldHistory(t)
	create := func(key string) *Request { return &Request{Put: &pb.PutRequest{Key: []byte(key)}} }
	// The steps are Prefetch, Stage, Evict and Commit.
	for _, steps := range []string{"PSC", "SPC", "SEPC", "PSEC"} {
		key, b := []byte(steps), h.s.db.NewBatch()
		cold := h.s.ColdReads(create(steps))
		for _, step := range steps {
			switch step {
			case 'P':
				h.s.Prefetch(cold, h.rev)
			case 'S':
				must(t, h.s.Apply(b, h.rev+1, []Effect{{Key: key, Version: 1}}))
			case 'E':
				h.s.ReleaseMemory()
			case 'C':
				must(t, b.Commit(nil))
			}
		}
		h.rev++
		if got, err := h.s.Latest().Head(key); err != nil || got.version != 1 {
			t.Errorf("%s: %+v, %v", steps, got, err)
		}
	}
	h.s.Prefetch(h.s.ColdReads(create("new")), h.rev)
	db := h.s.reader.db
	h.s.reader.db = nil // any read of the engine would panic
	_, err := Evaluate(h.s.Latest(), create("new"), h.env)
	h.s.reader.db = db
	must(t, err)
}

func TestALargeValueIsKeptOnceItIsReadAgain(t *testing.T) {
	h, _ := coldHistory(t)
	view, err := h.s.View(h.rev)
	must(t, err)
	defer func() { must(t, view.Close()) }()
	key := []byte("k01")
	for _, kept := range []bool{false, true, true} {
		if kv, err := view.Get(key); err != nil || len(kv.GetValue()) != 4<<10 {
			t.Fatalf("got %s, %v", show(kv), err)
		}
		if head, value := h.s.recent.has(key, withoutValue), h.s.recent.has(key, withValue); !head || value != kept {
			t.Fatalf("the cache has the head: %v; the value: %v, want %v", head, value, kept)
		}
	}
}
