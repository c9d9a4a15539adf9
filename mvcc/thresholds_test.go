package mvcc

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"testing"

	"github.com/cockroachdb/pebble/v2"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

// These tests cross thresholds that no option lowers.

// checkPages lists n keys in pages, twice, so that the second list meets what the first has cached.
func (h *history) checkPages(n, limit int, key func(int) []byte) {
	h.t.Helper()
	for range 2 {
		for from := 0; from < n; from += limit {
			page := rangeAt(h.t, h.s, h.rev, &pb.RangeRequest{Key: key(from), RangeEnd: []byte{0}, Limit: int64(limit)})
			if left := n - from; page.Count != int64(left) || len(page.Kvs) != min(limit, left) || page.More != (left > limit) {
				h.t.Fatalf("from key %d of %d: %d rows, count %d, more=%t", from, n, len(page.Kvs), page.Count, page.More)
			}
			for i, kv := range page.Kvs {
				if !bytes.Equal(kv.Key, key(from+i)) {
					h.t.Fatalf("key %d is %.20q", from+i, kv.Key)
				}
			}
		}
	}
}

// The keys are too long for the recent versions, steps, key lists and one window of a compaction.
func TestKeysTooLongForEveryCache(t *testing.T) {
	const n, versions = 120, chainVersions + 1
	h := newHistory(t)
	key := func(i int) []byte { return fmt.Appendf(nil, "%03d%*s", i, maxRecentBytes, "") }
	for i := range n * versions {
		h.put(string(key(i%n)), "")
	}
	h.checkPages(n, 50, key)
	err := h.s.SetForgotten(h.rev)
	for done := false; !done && err == nil; {
		done, err = h.s.CompactStep(100)
	}
	if removed := h.s.Removed(); err != nil || removed != n*(versions-1) {
		t.Fatalf("compaction removes %d versions: %v", removed, err)
	}
	h.checkPages(n, 50, key)
}

// A run that waits for its split gets more changes than it records.
func TestRunOutgrowsItsPendingSplit(t *testing.T) {
	const n = 12_000
	h := newHistory(t)
	key := func(i int) []byte { return fmt.Appendf(nil, "%05d", i) }
	h.put(string(key(n-1)), "")
	b := h.s.db.NewBatch() // no run is split before the commit
	for _, i := range rand.New(rand.NewPCG(1, 1)).Perm(n - 1) {
		h.rev++
		if err := h.s.Apply(b, h.rev, []Effect{{Key: key(i), Version: 1}}); err != nil {
			t.Fatal(err)
		}
	}
	if err := b.Commit(pebble.NoSync); err != nil {
		t.Fatal(err)
	}
	index := h.s.counts.index
	err := index.Maintain(h.s.counts.keys(), n)
	if runs, _ := index.Size(); err != nil || runs < 10 {
		t.Fatalf("%d runs: %v", runs, err)
	}
	h.checkPages(n, 500, key)
}

// Each page leaves a key list, and a run keeps fewer of them.
func TestMorePagesThanKeyLists(t *testing.T) {
	const n = 800
	h := newHistory(t)
	key := func(i int) []byte { return fmt.Appendf(nil, "%03d", i) }
	for i := range n * (chainVersions + 1) {
		h.put(string(key(i%n)), "")
	}
	h.checkPages(n, 30, key)
	h.checkPages(n, n, key)
}
