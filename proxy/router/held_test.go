package router

import (
	"errors"
	"strings"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/proxy/admission"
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
			if held := w.router.held.Load(); held < 100_000 || held > 220_000 {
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

func TestHeldWritesRejectADelegatedTransaction(t *testing.T) {
	w := newWorld(t, 1, "m")
	w.sendCut()
	w.router.held.Store(w.router.cfg.MaxHeldBytes)
	var err error
	w.router.Delegated().Run(putBoth("a", "z"), nil, func(_ *mvcc.Result, a rangepb.WriteAnswer) { err = clientError(a.Err) })
	if !errors.Is(err, ErrTooManyRequests) {
		t.Errorf("the transaction ends with %v", err)
	}
}

func TestHeldWritesLeaveAReserveForADelegatedRelease(t *testing.T) {
	release := &mvcc.Request{Txn: &pb.TxnRequest{
		Compare: []*pb.Compare{{Key: []byte("a"), Target: pb.Compare_CREATE, TargetUnion: &pb.Compare_CreateRevision{}}},
		Success: []*pb.RequestOp{{Request: &pb.RequestOp_RequestDeleteRange{RequestDeleteRange: &pb.DeleteRangeRequest{Key: []byte("z")}}}},
	}}
	for _, c := range []struct {
		heldQuarters int64
		want         error
	}{{4, nil}, {5, ErrTooManyRequests}} {
		w := newWorld(t, 1, "m")
		w.sendCut()
		w.must(put("z", "1"))
		var spawned []func()
		w.router.cfg.Go = func(f func()) { spawned = append(spawned, f) }
		w.router.held.Store(w.router.cfg.MaxHeldBytes / 4 * c.heldQuarters)
		unanswered := errors.New("no answer")
		err := unanswered
		w.router.Delegated().Run(release, nil, func(_ *mvcc.Result, a rangepb.WriteAnswer) { err = clientError(a.Err) })
		for errors.Is(err, unanswered) && (len(spawned) > 0 || w.step()) {
			due := spawned
			spawned = nil
			for _, f := range due {
				f()
			}
		}
		if !errors.Is(err, c.want) {
			t.Errorf("with %d quarters of the limit held, the release ends with %v, want %v", c.heldQuarters, err, c.want)
		}
	}
}

// timersLeft counts the timers that have neither fired nor been stopped.
func (w *world) timersLeft() (n int) {
	for _, tm := range w.timers {
		if !tm.dead {
			n++
		}
	}
	return n
}

// A transaction that waits beyond the request timeout has renewed both of its timers.
func TestADelegatedTransactionLeavesNoTimer(t *testing.T) {
	w := newWorld(t, 1, "m")
	w.sendCut()
	cfg := &w.router.cfg
	cfg.Go, cfg.Slack, cfg.ElectionTimeout = w.exec, func() time.Duration { return time.Hour }, 4*time.Hour
	w.ranges[2].latches[1<<40] = []mvcc.Access{{Start: []byte("z"), Write: true}}
	var answer *rangepb.WriteAnswer
	w.router.Delegated().Run(putBoth("a", "z"), nil, func(_ *mvcc.Result, a rangepb.WriteAnswer) { answer = &a })
	for w.now <= cfg.RequestTimeout {
		w.step()
	}
	for w.unlatch(2, 1<<40); answer == nil; {
		w.step()
	}
	if left := w.timersLeft(); answer.Err != nil || left != 1 { // that of the outages
		t.Errorf("%d timers are left after the answer %+v", left, answer)
	}
}

func TestDelegatedRequestsAreBoundedByMemory(t *testing.T) {
	for held, want := range map[int64]int{1 << 20: minDelegated, 64 << 20: 1024} {
		w := newWorld(t, 1)
		w.router.cfg.MaxHeldBytes = held
		entered := 0
		for entered <= want && w.router.Delegated().enter() {
			entered++
		}
		if entered != want {
			t.Errorf("%d requests run with %d bytes, want %d", entered, held, want)
		}
	}
}

func TestReadsOfAnUnavailableRangeLeaveRoomForSmallWrites(t *testing.T) {
	w := newWorld(t, 1)
	w.router.cfg.MaxHeldBytes = 32 << 20
	fill := func(id serviceID) (waiting int) {
		state := &serviceState{id: id, out: true, probing: true}
		for full := false; !full; waiting++ {
			t.Cleanup(start(w.router, w.exec, func(t *task) (none struct{}, _ error) {
				return none, w.router.outages.wait(t, &outage{state: state, bytes: 1000}, admission.Holder{Principal: "host"})
			}, func(struct{}, error) { full = true }))
		}
		return waiting - 1
	}
	fill(serviceID{reads: true})
	if writes := fill(serviceID{}); writes < 300 || writes > 512 {
		t.Errorf("%d small writes wait beside the reads", writes)
	}
}

// A program may use a router without admission.
func TestHeldWritesRejectAWriteThatWasNotAdmitted(t *testing.T) {
	w := newWorld(t, 1, "m")
	w.sendCut()
	w.router.cfg.MaxHeldBytes = 50_000
	rejected := 0
	for range 10 {
		o := w.start(put("a", strings.Repeat("x", 10_000)))
		if errors.Is(o.err, ErrTooManyRequests) && errors.Is(o.err, ErrWritesHeld) {
			rejected++
		}
		o.cancel()
	}
	if held := w.router.held.Load(); rejected != 6 || held > 50_000 {
		t.Errorf("%d of ten writes are rejected, and %d bytes are held", rejected, held)
	}
	admitted := put("a", strings.Repeat("x", 10_000))
	admitted.Classify(mvcc.Client{Principal: "a"})
	w.must(admitted)
}
