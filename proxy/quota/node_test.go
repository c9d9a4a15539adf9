package quota

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/tests/support/bubble"
)

type fakeAlarms struct{ raised atomic.Bool }

func (a *fakeAlarms) NoSpace() bool { return a.raised.Load() }

func (a *fakeAlarms) RaiseNoSpace(*background.Task, time.Duration) (bool, error) {
	return !a.raised.Swap(true), nil
}

func admit(ctx context.Context, q *Node, timeout time.Duration, bytes int64) (fits bool) {
	background.Run(ctx, func(t *background.Task) { fits = q.Admit(t, timeout, bytes) })
	return fits
}

// withUse returns a quota of 100 bytes over a counter.
func withUse(inUse *atomic.Int64, alarms *fakeAlarms) *Node {
	return newQuota(NodeConfig{Bytes: 100, InUse: inUse.Load, Flush: func(context.Context) error { return nil }, Alarms: alarms, Logger: zap.NewNop()})
}

// newQuota returns the quota of a node that has no garbage to collect, and by default none to reclaim.
func newQuota(cfg NodeConfig) *Node {
	cfg.Collect = func(done func(error)) func() { done(nil); return nil }
	cfg.Hurry = func() func() { return func() {} }
	if cfg.RequestReclaim == nil {
		cfg.RequestReclaim = func(done func()) { done() }
	}
	return NewNode(cfg)
}

// TestQuotaIsUsedUpByTables: what a flush gives back is not used.
func TestQuotaIsUsedUpByTables(t *testing.T) {
	inTables, inLogs, flushes := int64(60), int64(50), 0
	flushErr := error(nil)
	var alarms fakeAlarms
	q := newQuota(NodeConfig{Bytes: 100, InUse: func() int64 { return inTables + inLogs }, Flush: func(context.Context) error {
		flushes++
		if flushErr == nil {
			inTables, inLogs = inTables+inLogs/2, 0
		}
		return flushErr
	}, Alarms: &alarms, Logger: zap.NewNop()})
	used := func(want bool, wantFlushes int) {
		t.Helper()
		fits := admit(t.Context(), q, time.Minute, 0)
		if raised := alarms.raised.Swap(false); fits == want || raised != want || flushes != wantFlushes {
			t.Errorf("%d in use: used up is %v and the alarm %v after %d flushes, want %v after %d", inTables+inLogs, !fits, raised, flushes, want, wantFlushes)
		}
	}
	used(false, 0) // not polled yet
	q.Poll()
	used(false, 1) // 85
	inLogs = 30
	q.Poll()
	used(true, 2) // 100
	used(true, 3)
	inTables = 99
	used(false, 3)
	inLogs, flushErr = 50, errors.New("no room")
	q.Poll()
	used(true, 4)
	none := NewNode(NodeConfig{})
	none.Poll()
	if !admit(t.Context(), none, time.Minute, 1<<40) {
		t.Error("no quota is used up")
	}
}

// Puts that do not fit beside a running one wait for it in order. One that gives up raises no
// alarm and holds up no other.
func TestPutsWaitForRunningOnes(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		var inUse atomic.Int64
		var alarms fakeAlarms
		q := withUse(&inUse, &alarms)
		if !q.TryAdmit(90) {
			t.Fatal("the first put is rejected")
		}
		start := func(ctx context.Context, timeout time.Duration) chan bool {
			fits := make(chan bool, 1)
			go func() { fits <- admit(ctx, q, timeout, 60) }()
			synctest.Wait()
			return fits
		}
		ctx, cancel := context.WithCancel(t.Context())
		head, late := start(ctx, time.Hour), start(t.Context(), time.Second)
		third, fourth := start(t.Context(), time.Hour), start(t.Context(), time.Hour)
		if <-late {
			t.Error("a put is admitted at its timeout")
		}
		if cancel(); <-head {
			t.Error("a cancelled put is admitted")
		}
		q.Release(90) // it failed, and wrote nothing
		if !<-third {
			t.Error("a put that fits is rejected")
		}
		if synctest.Wait(); len(fourth) > 0 || alarms.NoSpace() {
			t.Fatal("a put was rejected on an estimate")
		}
		inUse.Store(60)
		q.Release(60)
		if <-fourth || !alarms.NoSpace() {
			t.Error("a put that does not fit must be rejected with an alarm")
		}
	})
}

func TestAlarmReturnsOnlyWithTheNextWrite(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		var inUse, revision atomic.Int64
		var alarms fakeAlarms
		q := withUse(&inUse, &alarms)
		g := background.NewGroup(background.System{})
		defer g.Stop()
		q.Start(g, Enforcement{Interval: time.Second, Timeout: time.Second, Revision: revision.Load, Alone: func() bool { return false }})
		expect := func(what string, want bool) {
			t.Helper()
			q.Poll()
			<-time.After(3 * time.Second)
			if synctest.Wait(); alarms.NoSpace() != want {
				t.Fatalf("%s: NOSPACE is %v", what, !want)
			}
		}
		revision.Store(5)
		expect("within the quota", false)
		inUse.Store(100)
		expect("filled by other nodes", true)
		alarms.raised.Store(false)
		expect("disarmed", false)
		revision.Store(6)
		expect("the next write", true)
	})
}

func TestAdmitDoesNotOutwaitAStuckFlush(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		var alarms fakeAlarms
		q := newQuota(NodeConfig{Bytes: 100, InUse: func() int64 { return 200 }, Alarms: &alarms, Logger: zap.NewNop(),
			Flush: func(ctx context.Context) error {
				<-ctx.Done()
				return ctx.Err()
			}})
		q.Poll()
		if admit(t.Context(), q, time.Minute, 1) || alarms.NoSpace() {
			t.Error("the put was admitted, or the alarm raised, without a measurement")
		}
	})
}

// A put for a stalled range runs until its timeout. Others are decided without it where they can be.
func TestPutsDoNotOutwaitAStuckOne(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		var alarms fakeAlarms
		inUse := int64(80)
		q := newQuota(NodeConfig{Bytes: 100, InUse: func() int64 { return inUse }, Alarms: &alarms, Logger: zap.NewNop(), Flush: func(context.Context) error {
			inUse = 40
			return nil
		}})
		if q.Poll(); !q.TryAdmit(10) {
			t.Fatal("the stuck put is rejected")
		}
		if !admit(t.Context(), q, 3*time.Second, 20) {
			t.Error("a put that fits after a flush is rejected")
		}
		if admit(t.Context(), q, 3*time.Second, 70) || !alarms.NoSpace() {
			t.Error("a put that cannot fit must be rejected with an alarm")
		}
	})
}
