package mvcc

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/cockroachdb/pebble/v2"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

// leaseKeys returns the keys of a lease, which it reads in pages.
func (h *history) leaseKeys(lease int64) (all [][]byte) {
	h.t.Helper()
	for start := []byte{}; start != nil; {
		keys, next, err := LeaseKeys(h.s.Latest(), lease, start, []byte("x"), 7)
		if err != nil {
			h.t.Fatal(err)
		}
		all = append(all, keys...)
		start = next
	}
	return all
}

func (h *history) isCached(lease int64) bool {
	_, ok := h.s.leases.lookUp(lease, nil, nil, 1)
	return ok
}

func TestKeysThatLeftALeaseCostNothing(t *testing.T) {
	for name, stride := range map[string]int{"the same keys": 0, "new keys": 100} {
		t.Run(name, func(t *testing.T) {
			h := newMeteredHistory(t, NoHost)
			h.do(&Request{Put: &pb.PutRequest{Key: []byte("m"), Lease: 1}})
			for round := range 50 {
				from := round * stride
				h.each(from, from+100, Effect{Version: 1, Lease: 1})
				h.each(from, from+100, Effect{Tombstone: true, OldLease: 1})
				var keys [][]byte
				cost := h.cost(func() { keys = h.leaseKeys(1) })
				if len(keys) != 1 || round > 3 && cost > 10 {
					t.Fatalf("round %d: %d keys at a cost of %d", round, len(keys), cost)
				}
			}
		})
	}
}

func TestLeaseCacheWaitsForEarlierBatches(t *testing.T) {
	h := newMeteredHistory(t, NoHost)
	h.must(h.s.EnsureBoundary([]byte("k")))
	slow := h.s.db.NewBatch()
	h.must(h.s.Apply(slow, 1000, []Effect{{Key: []byte("a"), Version: 1, Lease: 1}}))
	var others []*pebble.Batch // kept, so that their addresses differ
	for i := range 3 * spareWitnesses {
		b := h.s.db.NewBatch()
		others = append(others, b)
		h.must(h.s.Apply(b, int64(i+2), []Effect{{Key: fmt.Append(nil, "k", i), Version: 1, Lease: 2}}), b.Commit(pebble.NoSync))
	}
	if n := len(h.s.leases.mu.staged.witnesses); n > 2*spareWitnesses {
		t.Errorf("%d witnesses of %d committed batches", n, len(others))
	}
	h.s.leases.track(1)
	h.leaseKeys(1)
	h.must(slow.Commit(pebble.NoSync))
	if keys := h.leaseKeys(1); len(keys) != 1 || !h.isCached(1) {
		t.Errorf("keys %q, cached: %t", keys, h.isCached(1))
	}
}

func TestLeaseCacheFollowsASnapshot(t *testing.T) {
	h := newMeteredHistory(t, NoHost)
	h.each(0, 1, Effect{Version: 1, Lease: 1})
	h.s.leases.track(1)
	h.leaseKeys(1)
	r, b := h.s.Replace(nil, nil, 0), h.s.db.NewBatch()
	lower, upper := VersionSpan(nil, nil)
	h.must(r.Begin(b), b.DeleteRange(lower, upper, nil))
	_, err := stageVersion(b, 5, &Effect{Key: []byte("new"), Version: 1, Lease: 1})
	h.must(err, b.Commit(pebble.NoSync), r.Finish())
	h.s.leases.track(1)
	if keys := h.leaseKeys(1); len(keys) != 1 || string(keys[0]) != "new" || !h.isCached(1) {
		t.Errorf("keys %q, cached: %t", keys, h.isCached(1))
	}
}

func TestLeaseCacheIsBounded(t *testing.T) {
	h := newHistory(t)
	for lease := int64(1); lease <= 12; lease++ { // the last ones are too large
		h.s.leases.track(lease)
		for i := range int(lease) {
			h.do(&Request{Put: &pb.PutRequest{Key: fmt.Appendf(nil, "%d/%*d", lease, cachedLeaseBytes/11, i), Lease: lease}})
			if n := len(h.leaseKeys(lease)); n != i+1 || h.s.leases.mu.bytes > leaseCacheBytes {
				t.Fatalf("lease %d has %d keys, want %d; the cache has %d bytes", lease, n, i+1, h.s.leases.mu.bytes)
			}
		}
	}
	if h.isCached(1) || h.isCached(12) {
		t.Error("the cache has kept the oldest lease or the largest")
	}
}

func TestCachedLeasesEqualTheVersions(t *testing.T) {
	rng := rand.New(rand.NewPCG(84, 1))
	h := newHistory(t)
	h.env.SpanKeys = 2
	key := func() []byte { return fmt.Appendf(nil, "k%02d", rng.IntN(40)) }
	cached := 0
	for range 1500 {
		lease := 1 + rng.Int64N(2)
		switch dice := rng.IntN(100); {
		case dice == 0:
			h.s.recent.clear()
		case dice < 10:
			h.s.leases.track(lease)
		case dice < 16:
			h.delete(string(key()), string(key()))
		case dice < 40:
			if _, err := h.s.MaterialiseStep(3); err != nil {
				t.Fatal(err)
			}
		default:
			h.do(&Request{Put: &pb.PutRequest{Key: key(), Lease: rng.Int64N(3)}})
		}
		var want [][]byte
		for _, kv := range h.list(&pb.RangeRequest{Key: []byte("k"), RangeEnd: []byte("l")}).Kvs {
			if kv.Lease == lease {
				want = append(want, kv.Key)
			}
		}
		if got := h.leaseKeys(lease); !slices.EqualFunc(got, want, bytes.Equal) {
			t.Fatalf("lease %d has %q, want %q", lease, got, want)
		}
		if h.isCached(lease) {
			cached++
		}
	}
	if cached < 500 {
		t.Errorf("only %d lookups used the cache", cached)
	}
}
