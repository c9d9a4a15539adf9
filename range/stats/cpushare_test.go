package stats

import (
	"testing"
	"testing/fstest"
	"time"
)

func TestThrottledProcessUsesItsWholeCPUShare(t *testing.T) {
	quota := &fstest.MapFile{Data: []byte("50000 100000\n")}
	var used time.Duration
	share := &CPUShare{
		root: fstest.MapFS{"proc/self/cgroup": {Data: []byte("0::/\n")}, "sys/fs/cgroup/cpu.max": quota},
		used: func() time.Duration { return used },
	}
	start := time.Unix(1000, 0)
	used = 30 * time.Second
	if got := share.PerCore(start.Add(time.Minute)); got != time.Minute {
		t.Errorf("a minute at a quota of half a core counts as %s", got)
	}
	quota.Data = []byte("25000 100000\n")
	used += 15 * time.Second
	if got := share.PerCore(start.Add(2 * time.Minute)); got != 2*time.Minute {
		t.Errorf("after the quota was halved, two minutes count as %s", got)
	}
}
