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

func TestNodeLogLimitDoesNotShrinkAsTheLogsGrow(t *testing.T) {
	for _, c := range []struct{ free, logs, want uint64 }{{800, 0, 100}, {700, 100, 100}, {60, 100, 20}, {math.MaxUint64, 100, 0}} {
		if got := NodeLogLimit(c.free, c.logs); got != c.want {
			t.Errorf("%+v: got %d", c, got)
		}
	}
}
