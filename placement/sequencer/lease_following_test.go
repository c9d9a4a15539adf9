package sequencer

import "testing"

func TestResetRevivesAndRestartSpreads(t *testing.T) {
	table := newTable(LeaseConfig{SpreadAbove: 10, SpreadRate: 10})
	for id := range int64(30) {
		table.Grant(id+1, 5).Record(1, 1)
	}
	table.Grant(99, 2)
	for table.Expiring() == 0 {
		table.Tick(0)
	}
	table.Restart(false)
	for _, id := range table.IDs() {
		if l := table.Get(id); l.Expired() || table.Remaining(l) != l.ttl || id != 99 && len(l.pairs) != 1 {
			t.Fatalf("after the reset: %+v has %d s left", l, table.Remaining(l))
		}
	}
	table.Remove(table.Get(99))
	table.Adopt(30, 4)
	table.Restart(true)
	for second, want := range []int{0, 0, 0, 0, 0, 1, 11, 21, 30} {
		for range 10 {
			table.Tick(0)
		}
		if table.Expiring() != want {
			t.Fatalf("after %d s, %d leases have expired, want %d", second+1, table.Expiring(), want)
		}
	}
}
