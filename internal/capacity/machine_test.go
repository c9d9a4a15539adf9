package capacity

import (
	"math"
	"testing"
)

func TestLimitsFollowTheMachine(t *testing.T) {
	machines := [...]Machine{
		{},
		{2, 256 * mib, 1024},
		{2, 2 * gib, 1024},
		{2, 4 * gib, 65536},
		{8, 24 * gib, 65536},
		{64, 256 * gib, 1 << 20},
		{64, 256 * mib, 151},
		{8, math.MaxInt64, math.MaxUint64},
		Machine{64, 512 * mib, 1 << 20}.Shared(),
	}
	const small = SmallCacheBytes / 6
	want := map[string][len(machines)]int64{
		"engine-cache-bytes":    {256 * mib, 64 * mib, 256 * mib, 768 * mib, 5888 * mib, 65280 * mib, 64 * mib, 256 * mib, 128 * mib},
		"engine-memtable-bytes": {small, small / 4, small, small, 64 * mib, 64 * mib, small / 4, small, small / 2},
		"lsm-compactions":       {2, 2, 2, 2, 4, 16, 16, 4, 2},
		"open-files":            {1000, 256, 256, 16384, 16384, 65536, 74, 65536, 1000},
		"prefetchers":           {16, 16, 16, 16, 32, 256, 256, 32, 16},
		"raft-log-bytes":        {2 * gib, 2 * gib, 2 * gib, 4 * gib, 24 * gib, 256 * gib, 2 * gib, 2 * gib, 2 * gib},
		"scrub-percent":         {20, 20, 20, 20, 80, 80, 80, 80, 20},
		"history-readers":       {2, 2, 2, 2, 4, 16, 2, 4, 2},
	}
	for i, m := range machines {
		for name, got := range map[string]int64{
			"engine-cache-bytes": m.CacheBytes(), "engine-memtable-bytes": m.MemTableBytes(), "lsm-compactions": int64(m.LSMCompactions()),
			"open-files": int64(m.OpenFiles()), "prefetchers": int64(m.Prefetchers()), "raft-log-bytes": m.RaftLogBytes(),
			"scrub-percent": int64(m.ScrubPercent()), "history-readers": int64(m.HistoryReaders()),
		} {
			if got != want[name][i] {
				t.Errorf("%+v: %s is %d, want %d", m, name, got, want[name][i])
			}
		}
	}
}
