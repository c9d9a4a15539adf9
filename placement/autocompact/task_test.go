package autocompact

import (
	"slices"
	"testing"
	"time"

	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"

	"github.com/hawser-kv/hawser/background"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/tests/support/bubble"
)

// Every member runs a scheduler, so most find that another was first.
func TestCompactionByAnotherNodeCountsAsDone(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		core, warnings := observer.New(zap.WarnLevel)
		g := background.NewGroup(background.System{})
		calls := 0
		Scheduler{
			Policy: Periodic(time.Minute), Revision: func() int64 { return 7 }, Timeout: time.Second, Logger: zap.New(core),
			Skipped: func() int64 { return 9 },
			Compact: func(_ int64, done func(error)) func() {
				calls++
				done(mvcc.ErrCompacted)
				return nil
			},
		}.Start(g)
		g.After(time.Hour, g.Stop)
		g.Wait()
		if calls != 1 || warnings.Len() != 0 {
			t.Errorf("%d attempts and %d warnings, want one attempt", calls, warnings.Len())
		}
	})
}

func TestSkippedRevisionsAreNotCountedAsKept(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		g := background.NewGroup(background.System{})
		observed := []int64{1050, 1099, 1100, 1200}
		var compacted []int64
		Scheduler{
			Policy: Revisions(100), Skipped: func() int64 { return 1000 }, Timeout: time.Second, Logger: zap.NewNop(),
			Revision: func() int64 {
				next := observed[0]
				observed = observed[min(1, len(observed)-1):]
				return next
			},
			Compact: func(revision int64, done func(error)) func() {
				compacted = append(compacted, revision)
				done(nil)
				return nil
			},
		}.Start(g)
		g.After(time.Hour, g.Stop)
		g.Wait()
		if !slices.Equal(compacted, []int64{1000, 1100}) {
			t.Errorf("compacted at %v", compacted)
		}
	})
}
