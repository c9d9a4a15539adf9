package compactor

import (
	"testing"
	"time"
)

type backlogStore struct {
	Store
	events int64
}

func (s *backlogStore) Backlog() int64 { return s.events }

// lastPass returns how long the last of many passes takes, each of which removes what was written during the one
// before. A step takes 3 ms, so a whole core removes 333,000 versions a second.
func lastPass(cfg Config, writesPerSecond int64) time.Duration {
	const took = 3 * time.Millisecond
	store := &backlogStore{}
	cfg.Store = store
	c := newTested(cfg)
	elapsed := time.Minute
	for pass := 0; pass < 20 && elapsed < 2*time.Hour; pass++ {
		store.events = writesPerSecond * int64(max(elapsed, time.Minute)/time.Second)
		for elapsed = 0; store.events > 0; store.events -= int64(c.cfg.BatchLimit) {
			elapsed += took + c.pause(took, c.cfg.Spread-elapsed)
		}
	}
	return elapsed
}

func TestRemovalKeepsUpWithWrites(t *testing.T) {
	for name, c := range map[string]struct {
		cfg         Config
		rate        int64
		least, most time.Duration
	}{
		"a light load is spread":  {Config{}, 20_000, 55 * time.Second, 65 * time.Second},
		"a heavy load":            {Config{}, 250_000, time.Minute, 10 * time.Minute},
		"requests always contend": {Config{Yield: func(took time.Duration) time.Duration { return 3 * took }}, 150_000, 10 * time.Minute, time.Hour},
		"the operator's pause":    {Config{Pause: 20 * time.Millisecond}, 100_000, 2 * time.Hour, 6 * time.Hour},
	} {
		if got := lastPass(c.cfg, c.rate); got < c.least || got > c.most {
			t.Errorf("%s: a pass takes %v, want %v to %v", name, got, c.least, c.most)
		}
	}
}
