package quota

import (
	"context"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/tests/support/bubble"
)

// reclaiming returns a full quota of 100 bytes. A flush lowers its use to flushed, and a reclaim
// lowers it to reclaimed after the given time.
func reclaiming(t *testing.T, flushed, reclaimed int64, needs time.Duration) (*Node, *fakeAlarms) {
	var alarms fakeAlarms
	var inUse atomic.Int64
	inUse.Store(100)
	q := newQuota(NodeConfig{
		Bytes: 100, InUse: inUse.Load, Alarms: &alarms, Logger: zap.NewNop(),
		Flush: func(context.Context) error { inUse.CompareAndSwap(100, flushed); return nil },
		RequestReclaim: func(done func()) {
			if inUse.Load() == reclaimed {
				done()
				return
			}
			timer := time.AfterFunc(needs, func() {
				inUse.Store(reclaimed)
				done()
			})
			t.Cleanup(func() { timer.Stop() })
		},
	})
	q.Poll()
	return q, &alarms
}

func TestPutsShareOneWaitForSpaceBeforeTheAlarm(t *testing.T) {
	for name, c := range map[string]struct {
		flushed, reclaimed int64
		needs, took        time.Duration
		fits               bool
	}{
		"the flush is enough": {flushed: 10, needs: time.Second, fits: true},
		"enough is freed":     {flushed: 90, reclaimed: 10, needs: time.Second, took: time.Second, fits: true},
		"too little is freed": {flushed: 90, reclaimed: 85, needs: time.Second, took: time.Second},
		"it never ends":       {flushed: 90, needs: time.Hour, took: reclaimPatience},
	} {
		bubble.Test(t, func(t *testing.T) {
			q, alarms := reclaiming(t, c.flushed, c.reclaimed, c.needs)
			began := time.Now()
			var puts sync.WaitGroup
			for range 4 {
				puts.Go(func() {
					fits := admit(t.Context(), q, background.Forever, 20)
					if took := time.Since(began); fits != c.fits || alarms.NoSpace() == c.fits || took != c.took {
						t.Errorf("%s: admitted %t after %v with the alarm %t, want %t after %v", name, fits, took, alarms.NoSpace(), c.fits, c.took)
					}
				})
			}
			puts.Wait()
		})
	}
}

func TestImpatientPutsStillRaiseTheAlarm(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		q, alarms := reclaiming(t, 90, 0, time.Hour)
		for i, want := range []bool{false, true} {
			ctx, cancel := context.WithTimeout(t.Context(), reclaimPatience*3/4)
			if fits := admit(ctx, q, background.Forever, 20); fits || alarms.NoSpace() != want {
				t.Errorf("put %d: admitted %t with the alarm %t", i, fits, alarms.NoSpace())
			}
			cancel()
		}
	})
}
