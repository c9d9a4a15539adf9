package integrity

import (
	"testing"
	"time"

	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"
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
		g := ScrubGovernor{
			Budget: &ScrubBudget{}, Interval: c.interval, MaxShare: 0.5, Logger: zap.New(core), started: now,
			CheckedBytes:        func() uint64 { return 1e9 },
			StoredBytes:         func() int64 { return c.storedGB * 1e9 },
			OldestPassUnixMilli: func() int64 { return now.Add(-c.age).UnixMilli() },
		}
		g.Budget.charge(now, costPerGB)
		for range 47 {
			now = now.Add(time.Hour)
			g.adjust(now)
		}
		pass := g.Budget.charge(now, time.Duration(c.storedGB)*costPerGB).Sub(now).Round(time.Second)
		if pass != c.pass || logs.Len() != c.warnings {
			t.Errorf("%+v: a pass takes %v, with %d warnings", c, pass, logs.Len())
		}
	}
}
