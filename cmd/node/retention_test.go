package node

import "testing"

func TestLogRetentionLeavesDiskAndQuotaAlone(t *testing.T) {
	var free uint64
	d := openDriven(t, func(c *CoreConfig) { c.Store.FreeBytes = func() (uint64, error) { return free, nil } })
	for _, c := range []struct {
		name                 string
		free                 uint64
		quota, used, running int64
		retains              bool
	}{
		{"enough free space and no quota", minFreeForLogs, 0, 1 << 40, 0, true},
		{"too little free space", minFreeForLogs - 1, 0, 0, 0, false},
		{"three quarters of the quota", minFreeForLogs, 1000, 750, 0, true},
		{"more of the quota", minFreeForLogs, 1000, 751, 0, false},
		{"more once the running puts end", minFreeForLogs, 1000, 700, 51, false},
	} {
		free = c.free
		if err := d.Store.PollSpace(); err != nil {
			t.Fatal(err)
		}
		d.quota = newQuota(c.quota, func() int64 { return c.used }, nil)
		d.quota.poll()
		d.quota.admitted.Add(c.running)
		if limit := d.logLimit(1); (limit > 0) != c.retains {
			t.Errorf("%s: the limit is %d", c.name, limit)
		}
	}
}
