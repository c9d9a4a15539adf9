package space

import (
	"math"
	"testing"
)

func TestLogRetentionLeavesTheDiskAlone(t *testing.T) {
	for _, c := range []struct {
		free     uint64
		measured bool
		want     uint64
	}{
		{minFreeForLogs, true, 501},
		{minFreeForLogs, false, math.MaxUint64},
		{minFreeForLogs - 1, true, 0},
		{minFreeForLogs - 1, false, 0},
	} {
		if got := LogLimit(c.free, 1000, c.measured); got != c.want {
			t.Errorf("%+v: the limit is %d", c, got)
		}
	}
}
