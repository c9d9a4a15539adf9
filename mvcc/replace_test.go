package mvcc

import (
	"errors"
	"fmt"
	"math"
	"testing"

	"github.com/cockroachdb/pebble/v2"
	"go.etcd.io/etcd/api/v3/mvccpb"
)

// The versions that a snapshot of a range replaces go from what every later look at the
// engine shows. A view that has not looked yet says so, instead of taking what is gone for
// what never was; one that has looked keeps what it saw.
func TestViewOfReplacedVersions(t *testing.T) {
	h := newHistory(t)
	h.put("a", "v")
	open := func(rev int64) *StateView {
		v, err := h.s.View(rev)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = v.Close() }) // read only
		return v
	}
	late, pinned := open(h.rev), open(math.MaxInt64)
	b := h.s.db.NewBatch()
	r := h.s.Replace(nil, nil, 0)
	if err := errors.Join(r.Begin(b), b.Commit(pebble.Sync)); err != nil {
		t.Fatal(err)
	}
	lower, upper := VersionSpan(nil, nil)
	if err := h.s.db.Excise(t.Context(), pebble.KeyRange{Start: lower, End: upper}); err != nil {
		t.Fatal(err)
	}
	if err := r.Finish(); err != nil {
		t.Fatal(err)
	}
	if kv, err := late.Get([]byte("a")); !errors.Is(err, ErrReplaced) {
		t.Errorf("get: %v, %v", kv, err)
	}
	if n, err := late.Count(nil, nil); !errors.Is(err, ErrReplaced) {
		t.Errorf("count: %d, %v", n, err)
	}
	if err := late.Scan(nil, nil, ScanOptions{}, func(*mvccpb.KeyValue) (bool, error) { return true, nil }); !errors.Is(err, ErrReplaced) {
		t.Errorf("scan: %v", err)
	}
	n := int64(0)
	if err := pinned.Scan(nil, nil, ScanOptions{}, func(*mvccpb.KeyValue) (bool, error) { n++; return true, nil }); err != nil || n != 1 {
		t.Errorf("scan of a view that was open: %d keys, %v", n, err)
	}
	if kv, err := open(h.rev).Get([]byte("a")); kv != nil || err != nil {
		t.Errorf("a new view: %v, %v", kv, err)
	}
}

func TestReplacementRestsBetweenSteps(t *testing.T) {
	h := newHistory(t)
	for i := range 15000 {
		h.put(fmt.Sprintf("key %04d", i), "v")
	}
	r := h.s.Replace(nil, nil, 0)
	b := h.s.db.NewBatch()
	if err := errors.Join(r.Begin(b), b.Commit(pebble.Sync)); err != nil {
		t.Fatal(err)
	}
	rests := 0
	r.Rest = func() { rests++ }
	if err := r.Finish(); err != nil {
		t.Fatal(err)
	}
	if rests < 2 {
		t.Errorf("%d rests while the events of 15,000 keys are made", rests)
	}
}

// The second snapshot of a range comes from a node that has forgotten less than the first one's sender.
// The GC threshold stays, and the counts must agree with the versions above it, or the range cannot split.
func TestReplacementWithALowerFloorCanSplit(t *testing.T) {
	h := newHistory(t)
	for range 2 {
		h.put("a", "v")
		h.put("c", "v")
		h.delete("a", "")
	}
	h.put("a", "v")
	for _, floor := range []int64{6, 0} {
		r, b := h.s.Replace(nil, nil, floor), h.s.db.NewBatch()
		if err := errors.Join(r.Begin(b), b.Commit(pebble.NoSync), b.Close(), r.Finish()); err != nil {
			t.Fatal(err)
		}
	}
	if n, err := h.s.counts.count(h.s.counts.keys(), []byte("a"), nil, 6); n != 2 || err != nil || h.s.Floor(nil, nil) != 6 {
		t.Errorf("%d keys at revision 6, and the GC threshold %d: %v", n, h.s.Floor(nil, nil), err)
	}
	if err := h.s.EnsureBoundary([]byte("b")); err != nil {
		t.Error(err)
	}
}

// A replica has a key's first event and misses the others. The snapshot's sender has compacted the
// first version, and the second is below its GC threshold.
func TestDeletedKeyStaysDeletedAfterAReplacementAndACompaction(t *testing.T) {
	h := newHistory(t)
	h.put("k", "first")
	first := h.rev
	h.put("k", "second")
	h.put("other", "v")
	floor := h.rev
	h.delete("k", "")
	h.put("other", "v")

	r := h.s.Replace(nil, nil, floor)
	b := h.s.db.NewBatch()
	err := errors.Join(
		r.Begin(b),
		b.Delete(appendVersionKey(nil, []byte("k"), first, 0), nil),
		b.DeleteRange(appendEventKey(nil, first+1, 0, nil), appendEventKey(nil, h.rev+1, 0, nil), nil),
		b.Commit(pebble.NoSync),
		b.Close(),
		r.Finish(),
		h.s.SetForgotten(h.rev),
	)
	for done := false; !done && err == nil; {
		done, err = h.s.CompactStep(100)
	}
	if err != nil {
		t.Fatal(err)
	}
	if kv, err := h.view(h.rev).Get([]byte("k")); kv != nil || err != nil {
		t.Errorf("the deleted key: %v, %v", kv, err)
	}
}
