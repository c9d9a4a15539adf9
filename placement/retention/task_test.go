package retention

import (
	"errors"
	"slices"
	"testing"
	"time"

	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/internal/clock"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/tests/support/bubble"
)

// compaction is an attempt, with its time since the start.
type compaction struct {
	at       time.Duration
	revision int64
}

// runWindow runs periodic auto-compaction for a while, in a new cluster. The first attempts get the results.
func runWindow(t *testing.T, window, d time.Duration, revision func(time.Duration) int64, results ...error) (all []compaction, warnings int) {
	bubble.Test(t, func(*testing.T) {
		core, logged := observer.New(zap.WarnLevel)
		g, began := background.NewGroup(background.System{}), time.Now()
		Task{
			Floors: &Floors{}, Window: window, Logger: zap.New(core),
			Tenants: func() *placementpb.TenantSet { return nil }, Leads: func() bool { return false },
			Revision: func() (int64, int64) { return revision(time.Since(began)), 0 },
			Dates:    func(*background.Task) (clock.Marks, error) { return clock.Marks{{UnixMs: 1, Revision: 1}}, nil },
			Compact: func(_ *background.Task, revision int64) error {
				if all = append(all, compaction{time.Since(began), revision}); len(all) <= len(results) {
					return results[len(all)-1]
				}
				return nil
			},
		}.Start(g)
		g.After(d, g.Stop)
		g.Wait()
		warnings = logged.Len()
	})
	return all, warnings
}

func oneAMinute(d time.Duration) int64 { return int64(d/time.Minute) + 2 }

// etcd/C5's periodic mode compacts every min(window, 1 h) at what was current a window ago.
func TestPeriodicKeepsTheWindow(t *testing.T) {
	for window, every := range map[time.Duration]time.Duration{10 * time.Minute: 10 * time.Minute, 5 * time.Hour: time.Hour} {
		all, _ := runWindow(t, window, 3*window, oneAMinute)
		if len(all) < 2 || all[0].at < window || all[0].at > window+maxPause {
			t.Fatalf("window %s: compacted %v", window, all)
		}
		for i, c := range all {
			if want := oneAMinute(c.at - window); c.revision > want || c.revision < oneAMinute(c.at-window-window/sparseness) || i > 0 && c.at-all[i-1].at != every {
				t.Fatalf("window %s: compacted %v", window, all)
			}
		}
	}
}

func TestPeriodicTriesAgainAfterAFailure(t *testing.T) {
	failure := errors.New("no leader")
	all, warnings := runWindow(t, 10*time.Minute, 15*time.Minute, oneAMinute, failure, failure)
	if len(all) != 3 || all[2].at != all[0].at+2*maxPause || warnings != 1 {
		t.Errorf("attempts %v and %d warnings, want three in a row and one warning", all, warnings)
	}
}

// Every member runs the task, so most find that another was first.
func TestNothingNewIsNotCompactedAgain(t *testing.T) {
	for _, result := range []error{nil, mvcc.ErrCompacted} {
		all, warnings := runWindow(t, time.Minute, time.Hour, func(time.Duration) int64 { return 7 }, result)
		if !slices.Equal(all, []compaction{{time.Minute + maxPause, 7}}) || warnings != 0 {
			t.Errorf("%v: attempts %v and %d warnings, want one attempt", result, all, warnings)
		}
	}
}
