package diskspace

import (
	"math"
	"testing"
)

func TestLogsFollowTheFreeSpace(t *testing.T) {
	const mib, gib = 1 << 20, 1 << 30
	for name, c := range map[string]struct {
		disk       Usage
		logs, want uint64
	}{
		"unknown":                   {Usage{Free: math.MaxUint64}, 100, 2 * gib},
		"unreadable":                {Usage{}, 100, 2 * gib},
		"10 TB are bound by memory": {Usage{Free: 10e12}, 0, 64 * gib},
		"an eighth":                 {Usage{Free: 80 * gib}, 0, 10 * gib},
		"an eighth, with logs":      {Usage{Free: 70 * gib}, 10 * gib, 10 * gib},
		"ample":                     {Usage{Free: gib}, 0, 2 * gib},
		"half of 1,500 MiB":         {Usage{Free: 680 * mib}, 0, 120 * mib},
		"the same, with logs":       {Usage{Free: 600 * mib}, 80 * mib, 120 * mib},
		"at the reserve":            {Usage{Free: Reserve}, 0, 64 * mib},
		"full":                      {Usage{FreeKnown: true}, 0, 64 * mib},
		"a small volume":            {Usage{Free: 50 * mib, Reserve: 16 * mib}, 0, 10 * mib},
	} {
		if got := c.disk.NodeLogLimit(c.logs, 64*gib); got != c.want {
			t.Errorf("%s: the limit is %d MiB, want %d", name, got/mib, c.want/mib)
		}
	}
}

func TestARangeRetainsHalfOfItsSize(t *testing.T) {
	if measured, unmeasured := LogLimit(1000, true), LogLimit(1000, false); measured != 501 || unmeasured != math.MaxUint64 {
		t.Errorf("the limits are %d and %d", measured, unmeasured)
	}
}
