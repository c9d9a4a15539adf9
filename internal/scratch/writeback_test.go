package scratch

import (
	"fmt"
	"os"
	"testing"
	"testing/fstest"
)

func TestTheDirtyThresholdFollowsTheContainer(t *testing.T) {
	const host = 4 << 30 // of 64 GiB
	for limit, want := range map[string]int64{"max": host, "536870912": 4 << 20, "9223372036854771712": host} {
		root := fstest.MapFS{
			"proc/vmstat":              {Data: fmt.Appendf(nil, "nr_dirty 7\nnr_dirty_background_threshold %d\n", host/os.Getpagesize())},
			"proc/meminfo":             {Data: []byte("MemTotal:       67108864 kB\n")},
			"proc/self/cgroup":         {Data: []byte("0::/\n")},
			"sys/fs/cgroup/memory.max": {Data: []byte(limit)},
		}
		if got := dirtyThreshold(root); got != want {
			t.Errorf("a limit of %s: %d bytes, want %d", limit, got, want)
		}
	}
	if got := dirtyThreshold(fstest.MapFS{}); got != 0 {
		t.Errorf("without the kernel's files: %d bytes", got)
	}
}
