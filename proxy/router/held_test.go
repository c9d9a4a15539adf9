package router

import (
	"errors"
	"strings"
	"testing"

	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/proxy/internal/fairshare"
)

// Ranges that stall hold what they were sent after the clients have left. Admission bounds that.
func TestWritesThatRangesHoldAreCounted(t *testing.T) {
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
			for range 10 {
				c.start(w).cancel()
			}
			if held, _ := w.router.Held(); held < 100_000 || held > 220_000 {
				t.Errorf("ten abandoned writes count as %d bytes", held)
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

// leadsAll are the peers of a node that leads every range.
type leadsAll struct{ Peers }

func (leadsAll) CommonLeader([]uint64) (node uint64, here bool) { return 1, true }

func TestHeldWritesRejectADelegatedTransaction(t *testing.T) {
	w := newWorld(t, 1, "m")
	w.sendCut()
	w.router.cfg.Peers = leadsAll{}
	w.router.held.Store(w.router.cfg.MaxHeldBytes)
	var err error
	w.router.Delegated().Run(putBoth("a", "z"), func(_ *mvcc.Result, a rangepb.WriteAnswer) { err = clientError(a.Err) })
	if !errors.Is(err, ErrTooManyRequests) {
		t.Errorf("the transaction ends with %v", err)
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
