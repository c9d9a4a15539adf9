package node

import "testing"

func TestLogRetentionLeavesTheDiskAlone(t *testing.T) {
	var free uint64
	d := openDriven(t, func(c *CoreConfig) { c.Store.FreeBytes = func() (uint64, error) { return free, nil } })
	for _, free = range []uint64{minFreeForLogs, minFreeForLogs - 1} {
		if err := d.Store.PollSpace(); err != nil {
			t.Fatal(err)
		}
		if limit := d.logLimit(1); (limit > 0) != (free >= minFreeForLogs) {
			t.Errorf("with %d bytes free the limit is %d", free, limit)
		}
	}
}
