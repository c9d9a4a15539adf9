package sendlimit

import (
	"testing"
	"time"
)

func TestLimitFollowsTheLinkAndEnds(t *testing.T) {
	var l Limiter
	for i, c := range []struct {
		written int64
		full    bool
		want    int64
	}{{1e6, false, 0}, {1e6, true, 1e6}, {1e8, true, 1e8}, {0, true, 5e7}, {1e8, false, 0}} {
		l.written.Add(c.written)
		if l.Tick(time.Second, c.full); l.fullRate.Load() != c.want {
			t.Errorf("tick %d: a rate of %d, want %d", i, l.fullRate.Load(), c.want)
		}
	}
}
