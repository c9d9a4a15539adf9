package integrity

import (
	"testing"
	"time"

	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"

	"github.com/hawser-kv/hawser/proto/placementpb"
)

func TestPaceFollowsTheStoreAndLatenessIsLoggedDaily(t *testing.T) {
	const day, costPerGB = 24 * time.Hour, 30 * time.Second
	for _, c := range []struct {
		storedGB            int64
		interval, age, pass time.Duration
		warnings            int
	}{
		{1, day, day, 31 * time.Minute, 0},
		{1, 10 * time.Second, 0, 30 * time.Minute, 0},
		{1, day, 3 * day, 31 * time.Minute, 1},
		{100, day, day, day / 2, 0},
		{1000, day, day, 1000 * time.Minute, 0}, // 21 days at the least share
		{3000, day, day, 50 * time.Hour, 2},
	} {
		core, logs := observer.New(zap.WarnLevel)
		now := time.Unix(1e9, 0)
		g := scrubGovernor{
			scrub: &Scrub{}, interval: c.interval, maxShare: 0.5, log: zap.New(core), started: now,
			storedBytes: func() int64 { return c.storedGB * 1e9 },
		}
		g.scrub.Bytes.Store(1e9)
		g.scrub.Budget.charge(now, costPerGB)
		for range 47 {
			now = now.Add(time.Hour)
			g.scrub.Summary.Store(&placementpb.ScrubSummary{OldestUnixMs: now.Add(-c.age).UnixMilli()})
			g.adjust(now)
		}
		pass := g.scrub.Budget.charge(now, time.Duration(c.storedGB)*costPerGB).Sub(now).Round(time.Second)
		if pass != c.pass || logs.Len() != c.warnings {
			t.Errorf("%+v: a pass takes %v, with %d warnings", c, pass, logs.Len())
		}
	}
}
