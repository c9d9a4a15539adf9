package router

import (
	"errors"
	"strings"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proxy/internal/fairshare"
)

// Ranges that stand still hold what they were sent after the clients have left:
// that is bounded, for clients that come again and again would fill the memory.
func TestWritesThatRangesHoldAreBounded(t *testing.T) {
	large := strings.Repeat("x", 10_000)
	for _, c := range []struct {
		name  string
		start func(w *world) *op
	}{
		{"in one range", func(w *world) *op { return w.start(put("a", large)) }},
		{"over ranges", func(w *world) *op {
			req := putBoth("a", "z")
			for _, o := range req.Txn.Success {
				o.GetRequestPut().Value = []byte(large)
			}
			return w.start(req)
		}},
	} {
		t.Run(c.name, func(t *testing.T) {
			w := newWorld(t, 1, "m")
			w.sendCut()
			w.router.cfg.MaxHeldBytes = 30_000
			taken := 0
			for range 10 {
				o := c.start(w)
				if !o.done {
					taken++
					o.cancel()
					continue
				}
				if !errors.Is(o.err, ErrTooManyRequests) {
					t.Fatalf("refused with %v", o.err)
				}
			}
			if taken == 0 || taken > 3 {
				t.Errorf("%d writes of 10,000 bytes are held, want 1 to 3", taken)
			}
			for w.step() {
				continue
			}
			if n := w.router.held.Load(); n != 0 {
				t.Errorf("%d bytes are held of writes that have ended", n)
			}
			w.must(put("a", "1"))
			w.must(putBoth("a", "z"))
			if n := w.router.held.Load(); n != 0 {
				t.Errorf("%d bytes are held of writes that have ended", n)
			}
		})
	}
}

func TestHeldWritesDoNotKeepALeaseFromExpiring(t *testing.T) {
	w, _ := leasedWorld(t, 10, nil, []string{"a", "x"}, 1, 5)
	limit := w.router.cfg.MaxHeldBytes
	w.router.held.Store(limit)
	if err := w.expire(5); err != nil {
		t.Fatal(err)
	}
	if kvs, held := w.must(get("a", "z")).Range.Kvs, w.router.held.Load(); len(kvs) != 0 || held != limit {
		t.Errorf("%d keys are left and %d bytes are held, want 0 and %d", len(kvs), held, limit)
	}
}

func TestHeldWritesDoNotKeepALockFromBeingReleased(t *testing.T) {
	w := newWorld(t, 1, "m")
	w.sendCut()
	w.must(put("lock", ""))
	w.router.held.Store(w.router.cfg.MaxHeldBytes)
	if o := w.start(put("a", "1")); !errors.Is(o.err, ErrTooManyRequests) {
		t.Fatalf("a put ends with %v", o.err)
	}
	unlock := &mvcc.Request{DeleteRange: &pb.DeleteRangeRequest{Key: []byte("lock")}}
	if deleted := w.must(unlock).DeleteRange.Deleted; deleted != 1 {
		t.Errorf("%d keys were deleted", deleted)
	}
}

func TestReadsOfAnUnavailableRangeLeaveRoomForSmallWrites(t *testing.T) {
	w := newWorld(t, 1)
	w.router.cfg.MaxHeldBytes = 32 << 20
	fill := func(id serviceID) (waiting int) {
		state := &serviceState{id: id, out: true, probing: true}
		for full := false; !full; waiting++ {
			w.router.outages.wait(&outage{state: state, bytes: 1000}, fairshare.Client{Principal: "host"}, func(error) { full = true })
		}
		return waiting - 1
	}
	fill(serviceID{reads: true})
	if writes := fill(serviceID{}); writes < 300 || writes > 512 {
		t.Errorf("%d small writes wait beside the reads", writes)
	}
}
