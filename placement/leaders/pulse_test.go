package leaders

import (
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/tests/support/bubble"
)

// A busy disk is not probed. An idle one is probed once until it answers.
func TestPulseProbesAnIdleDisk(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		var syncs, probes, writes atomic.Uint64
		var slack atomic.Int64
		var answer background.Signal
		p := &Pulse{
			Syncs:    syncs.Load,
			Activity: func() uint64 { return writes.Add(1) },
			Probe:    func(t *background.Task) { probes.Add(1); t.Wait(&answer, background.Forever) },
			Timeout:  time.Second, Slack: func() time.Duration { return time.Duration(slack.Load()) },
			Logger: zap.NewNop(),
		}
		g := background.NewGroup(background.System{})
		defer g.Stop()
		p.Start(g)
		after := func(d time.Duration, what string, wantProbes uint64, wantStalled bool) {
			t.Helper()
			<-time.After(d)
			synctest.Wait()
			if probes.Load() != wantProbes || p.Stalled() != wantStalled {
				t.Fatalf("%s: %d probes, stalled %v", what, probes.Load(), p.Stalled())
			}
		}
		syncs.Store(1)
		after(fitnessInterval, "a busy disk", 0, false)
		after(fitnessInterval, "an idle disk", 1, false)
		after(2*fitnessInterval, "no answer", 1, true)
		slack.Store(int64(time.Minute))
		after(0, "a large write", 1, false)
		slack.Store(0)
		answer.Notify()
		after(0, "an answer", 1, false)
		after(fitnessInterval, "the next check", 2, false)
	})
}

func TestPulseProbesOnlyAfterAWrite(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		var activity, probes atomic.Uint64
		var hangs atomic.Bool
		p := &Pulse{
			Syncs: func() uint64 { return 0 }, Activity: activity.Load,
			Probe: func(t *background.Task) {
				probes.Add(1)
				if hangs.Load() {
					t.Sleep(background.Forever)
				}
			},
			Timeout: time.Second, Slack: func() time.Duration { return 0 }, Logger: zap.NewNop(),
		}
		g := background.NewGroup(background.System{})
		defer g.Stop()
		p.Start(g)
		after := func(d time.Duration, what string, wantProbes uint64, wantStalled bool) {
			t.Helper()
			<-time.After(d)
			synctest.Wait()
			if probes.Load() != wantProbes || p.Stalled() != wantStalled {
				t.Fatalf("%s: %d probes, stalled %v", what, probes.Load(), p.Stalled())
			}
		}
		after(time.Minute, "no write", 0, false)
		activity.Add(1)
		after(time.Minute, "one write", 1, false)
		hangs.Store(true)
		activity.Add(1)
		after(fitnessInterval+time.Second, "a write to a stalled disk", 2, true)
	})
}
