package router

import (
	"errors"
	"fmt"
	"maps"
	"testing"
	"time"

	"github.com/hawser-kv/hawser/internal/deposit"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// Effects that a full link has held up must not go through the sequencer instead.
func TestADepositThatDoesNotSucceed(t *testing.T) {
	for _, c := range []struct {
		name string
		// Without an answer, the deposit outlasts the request.
		answer, want error
		counts       string
	}{
		{"another leader", errors.New("the latch has ended"), nil, "2 sent, 0 rejected, map[failed:2]"},
		{"a full link", deposit.ErrLinkFull, ErrTooManyRequests, "2 sent, 2 rejected, map[]"},
		{"no time left", nil, ErrTooManyRequests, "2 sent, 2 rejected, map[]"},
	} {
		t.Run(c.name, func(t *testing.T) {
			w := newWorld(t, 1, "m")
			w.sendCut()
			cfg := &w.router.cfg
			cfg.DepositBytes, cfg.RequestTimeout = 1, time.Second
			cfg.Peers = depositsTo{deposit: func(_ *rangepb.DepositRequest, done func(error)) func() {
				if c.answer == nil {
					return func() { done(errors.New("cancelled")) }
				}
				w.post("deposit", func() { done(c.answer) })
				return func() {}
			}}
			o := w.start(putBoth("a", "z"))
			for w.step() {
				continue
			}
			if committed := len(w.log) > 0; !o.done || !errors.Is(o.err, c.want) || committed != (c.want == nil) {
				t.Errorf("done: %t, committed: %t, error: %v", o.done, committed, o.err)
			}
			for id, r := range w.ranges {
				if len(r.latches) > 0 {
					t.Errorf("range %d is still latched", id)
				}
			}
			if got := depositCounts(w.router); got != c.counts {
				t.Errorf("counted %s, want %s", got, c.counts)
			}
		})
	}
}

// depositCounts leaves out the reasons that have not occurred.
func depositCounts(r *Router) string {
	s := r.Stats()
	f := s.DepositFallbacks
	fallbacks := map[string]uint64{
		"failed": f.Failed, "timeout": f.Timeout, "unavailable": f.Unavailable, "too-large": f.TooLarge, "delete": f.Delete,
	}
	maps.DeleteFunc(fallbacks, func(_ string, n uint64) bool { return n == 0 })
	return fmt.Sprintf("%d sent, %d rejected, %v", s.Deposits, s.RejectedDeposits, fallbacks)
}

func TestFallbacksOfUnansweredDepositsAreCounted(t *testing.T) {
	for want, disturb := range map[string]func(w *world, leave func()){
		"2 sent, 0 rejected, map[timeout:1]":     func(*world, func()) {},
		"2 sent, 0 rejected, map[unavailable:1]": func(w *world, _ func()) { w.refuseLatch = 100 },
		"2 sent, 0 rejected, map[]":              func(_ *world, leave func()) { leave() },
	} {
		w := depositWorld(t)
		w.router.cfg.Peers = depositsTo{deposit: func(m *rangepb.DepositRequest, done func(error)) func() {
			if m.RangeId == 1 {
				done(nil)
				return func() {}
			}
			return func() { done(errors.New("cancelled")) }
		}}
		commit := &placementpb.TxnCommit{Participants: []*placementpb.Participant{{RangeId: 1}, {RangeId: 2}}}
		ended := false
		disturb(w, start(w.router, w.exec, func(t *task) (struct{}, error) {
			defer func() { ended = true }()
			return struct{}{}, w.router.deposit(t, commit, []int{0, 1}, make([]rangepb.Piece, 2))
		}, func(struct{}, error) {}))
		for !ended && w.step() {
			continue
		}
		if got := depositCounts(w.router); got != want {
			t.Errorf("counted %s, want %s", got, want)
		}
	}
}

func TestLargeEffectsWithoutADepositAreCounted(t *testing.T) {
	w := depositWorld(t)
	w.router.cfg.DepositBytes = 100
	commitOf := func(bytes int) *placementpb.TxnCommit {
		return &placementpb.TxnCommit{Participants: []*placementpb.Participant{{Effects: make([]byte, bytes)}, {Effects: make([]byte, 99)}}}
	}
	revoke := commitOf(100)
	revoke.Revokes = []int64{1}
	deposits := len(w.router.depositors(commitOf(100))) + len(w.router.depositors(revoke)) + len(w.router.depositors(commitOf(maxDepositBytes+1)))
	if got := depositCounts(w.router); deposits != 1 || got != "0 sent, 0 rejected, map[delete:1 too-large:1]" {
		t.Errorf("%d deposits, and counted %s", deposits, got)
	}
}

// The holder of a latch may wait for a full link for longer than another request has left.
func TestALargeTransactionIsRejectedBeforeItsWaitForALatchTimesOut(t *testing.T) {
	for _, age := range []time.Duration{0, 4 * time.Second} {
		w := newWorld(t, 1, "m")
		w.sendCut()
		cfg := &w.router.cfg
		cfg.DepositBytes, cfg.RequestTimeout = 1, 7*time.Second
		cfg.Peers = depositsTo{deposit: func(*rangepb.DepositRequest, func(error)) func() { panic("a deposit without its latch") }}
		first, second := w.ranges[w.dir[0].RangeId], w.ranges[w.dir[1].RangeId]
		second.latches[1<<40] = []mvcc.Access{{Start: []byte("z"), Write: true}}
		var passed time.Duration // since the write began, at the first reading
		cfg.Now = func() time.Time {
			defer func() { passed = age }()
			return time.Time{}.Add(passed)
		}
		o := w.start(putBoth("a", "z"))
		for (!o.done || len(w.events) > 0) && w.now < time.Minute && w.step() {
			continue
		}
		if left := cfg.RequestTimeout - age - w.now; !errors.Is(o.err, ErrTooManyRequests) || left <= 0 || left > time.Second {
			t.Errorf("at an age of %s, with %s left: %v", age, left, o.err)
		}
		if len(w.log) > 0 || len(first.latches) > 0 {
			t.Errorf("%d commits, and %d latches remain", len(w.log), len(first.latches))
		}
	}
}

// depositWorld has two ranges, and a deadline for every transaction. Its deposits fail, so commits carry their effects.
func depositWorld(t *testing.T) *world {
	w := newWorld(t, 1, "m")
	w.sendCut()
	cfg := &w.router.cfg
	cfg.DepositBytes, cfg.RequestTimeout = 1, 7*time.Second
	cfg.Peers = depositsTo{deposit: func(_ *rangepb.DepositRequest, done func(error)) func() {
		w.post("deposit", func() { done(errors.New("the latch has ended")) })
		return func() {}
	}}
	return w
}

// It spends all its time in backoffs, where no attempt can be cancelled.
func TestALargeTransactionWhoseAttemptsFailAtOnceIsRejectedInTime(t *testing.T) {
	w := depositWorld(t)
	w.refuseTxn = 100
	o := w.start(putBoth("a", "z"))
	for !o.done && w.now < time.Minute && w.step() {
		continue
	}
	if left := w.router.cfg.RequestTimeout - w.now; !errors.Is(o.err, ErrTooManyRequests) || left <= 0 || left > time.Second {
		t.Errorf("with %s left: %v", left, o.err)
	}
}

// A rejection promises that nothing was written.
func TestASentCommitIsNotRejectedAtTheDeadline(t *testing.T) {
	w := depositWorld(t)
	w.silent = true
	o := w.start(putBoth("a", "z"))
	for w.now < 2*w.router.cfg.RequestTimeout && w.step() {
		continue
	}
	if errors.Is(o.err, ErrTooManyRequests) {
		t.Errorf("after %s: %v", w.now, o.err)
	}
	for id, r := range w.ranges {
		if len(r.latches) == 0 {
			t.Errorf("range %d is not latched, so the commit is not in flight", id)
		}
	}
}
