package autocompact

import (
	"slices"
	"testing"
	"time"

	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/tests/support/bubble"
)

func TestRevisionsKeepsTheNewest(t *testing.T) {
	for name, c := range map[string]struct {
		observed, want []int64
		skipped        int64
		result         error
	}{
		"alone":                     {observed: []int64{50, 100, 150, 150, 300}, want: []int64{50, 200}},
		"another node is first":     {observed: []int64{150}, want: []int64{50}, result: mvcc.ErrCompacted},
		"skipped ones are not kept": {observed: []int64{1050, 1099, 1100, 1200}, want: []int64{1000, 1100}, skipped: 1000},
	} {
		bubble.Test(t, func(t *testing.T) {
			core, warnings := observer.New(zap.WarnLevel)
			g := background.NewGroup(background.System{})
			var compacted []int64
			Scheduler{
				Keep: 100, Skipped: func() int64 { return c.skipped }, Logger: zap.New(core),
				Revision: func() int64 {
					next := c.observed[0]
					c.observed = c.observed[min(1, len(c.observed)-1):]
					return next
				},
				Compact: func(_ *background.Task, revision int64) error {
					compacted = append(compacted, revision)
					return c.result
				},
			}.Start(g)
			g.After(time.Hour, g.Stop)
			g.Wait()
			if !slices.Equal(compacted, c.want) || warnings.Len() > 0 {
				t.Errorf("%s: compacted at %v with %d warnings, want %v", name, compacted, warnings.Len(), c.want)
			}
		})
	}
}
