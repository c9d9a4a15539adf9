package sequencer

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"runtime"
	"slices"
	"strings"
	"testing"
)

// simple is the model: leases and their deadlines in ticks of a second.
type simple struct {
	now      int64
	deadline map[int64]int64
	ttl      map[int64]int64
	over     map[int64]bool // expired and not removed
}

// Random operations on a table and on the model: a lease expires in the tick of its
// deadline, neither earlier nor later, however often it was renewed, and once; what is
// removed never does.
func TestLeasesExpireAsInTheModel(t *testing.T) {
	for seed := range uint64(30) {
		rnd := rand.New(rand.NewPCG(seed, 1))
		table := newTable(LeaseConfig{TickMillis: 1000, LateTicks: 1, MinTTL: 2, MaxExpiring: 1 << 20, TurnMillis: 1 << 40, RetryMillis: 1 << 40, NoteMillis: 10_000})
		m := simple{deadline: map[int64]int64{}, ttl: map[int64]int64{}, over: map[int64]bool{}}
		for step := range 3000 {
			id := rnd.Int64N(60) - 20
			l := table.Get(id)
			if _, there := m.deadline[id]; there != (l != nil) {
				t.Fatalf("seed %d, step %d: lease %d is there: %t", seed, step, id, there)
			}
			switch op := rnd.IntN(10); {
			case op < 3 && l == nil:
				ttl := 1 + rnd.Int64N(25)
				table.Grant(id, ttl)
				m.ttl[id] = max(ttl, 2)
				m.deadline[id] = m.now + m.ttl[id] + 1
			case op < 6 && l != nil && !l.Expired():
				table.Renew(l)
				m.deadline[id] = m.now + m.ttl[id] + 1
			case op == 6 && l != nil, op == 7 && l != nil && l.Expired():
				table.Remove(l)
				delete(m.deadline, id)
				delete(m.over, id)
			case op > 7:
				m.now++
				var want, got []int64
				// In any order: sorted below.
				for id, at := range m.deadline {
					if at <= m.now && !m.over[id] {
						m.over[id] = true
						want = append(want, id)
					}
				}
				due := table.Tick(0)
				for _, b := range due.Expired {
					for _, l := range b.Leases {
						got = append(got, l.id)
					}
				}
				slices.Sort(want)
				slices.Sort(got)
				if !slices.Equal(got, want) {
					t.Fatalf("seed %d, step %d: expired %v, want %v", seed, step, got, want)
				}
				for _, n := range due.Notes {
					at, there := m.deadline[n.ID]
					if !there || m.over[n.ID] || n.Remaining != min(at-1-m.now, m.ttl[n.ID]) && at-1 > m.now || n.Remaining < 1 || m.ttl[n.ID] <= 10 || at-1-m.ttl[n.ID]+10 > m.now {
						t.Fatalf("seed %d, step %d: note %+v of a lease of %d s until %d, now is %d", seed, step, n, m.ttl[n.ID], at, m.now)
					}
				}
			}
			if table.Len() != len(m.deadline) || table.Expiring() != len(m.over) {
				t.Fatalf("seed %d, step %d: %d leases, %d expired, want %d and %d", seed, step, table.Len(), table.Expiring(), len(m.deadline), len(m.over))
			}
		}
	}
}

// Expired leases are given out in batches of one place each, a few at a time, in the order
// in which they expired, and again when they are not revoked.
func TestExpiredLeasesAreGivenOutTogether(t *testing.T) {
	table := newTable(LeaseConfig{TickMillis: 1000, LateTicks: -1, MaxTogether: 3, MaxExpiring: 2, TurnMillis: 2000, RetryMillis: 2000})
	for id := range int64(12) {
		if l := table.Grant(id+1, 2); id%2 == 0 {
			l.Record(7, 1)
		}
	}
	var got []string
	saw := func(batches []*RevokeBatch) { got = append(got, describe(batches)) }
	saw(table.Tick(0).Expired)
	saw(table.Tick(0).Expired) // of each place three, and no more at a time
	saw(table.Next())
	table.Remove(table.Get(1))
	table.Remove(table.Get(8)) // somebody has revoked it before its turn
	saw(table.Next())
	table.Remove(table.Get(3))
	table.Remove(table.Get(5)) // the last of its batch
	saw(table.Next())
	saw(table.Tick(0).Expired)
	table.Remove(table.Get(4))
	saw(table.Tick(0).Expired) // two seconds after the first ones: what is slow leaves its turn to others
	for _, id := range []int64{2, 6, 7, 9, 11, 10, 12} {
		table.Remove(table.Get(id))
	}
	saw(table.Next())
	if want := []string{"", "r7[1 3 5] r0[2 4 6]", "", "", "r7[7 9 11]", "", "r0[2 6]again r7[7 9 11]again r0[10]", ""}; !slices.Equal(got, want) {
		t.Errorf("given out\n%q, want\n%q", got, want)
	}
	if n := table.Expiring(); n != 0 {
		t.Errorf("%d leases are expiring, all are gone", n)
	}
}

// The leases of a range that nobody leads cannot end. They hold up more of that range, not those
// of others.
func TestLeasesThatCannotEndHoldUpNoOthers(t *testing.T) {
	table := newTable(LeaseConfig{TickMillis: 1000, LateTicks: -1, MaxTogether: 3, MaxExpiring: 2, RetryMillis: 2000})
	for id := range int64(100) {
		table.Grant(id+1, 2).Record(7, 1)
	}
	for id := range int64(30) {
		table.Grant(id+101, 3).Record(8, 1)
	}
	stuck := map[int64]bool{}
	for range 20 {
		for due := table.Tick(0).Expired; len(due) > 0; due = table.Next() {
			for _, b := range due {
				for _, l := range slices.Clone(b.Leases) {
					if b.Place.RangeID == 7 {
						stuck[l.id] = true
					} else {
						table.Remove(l)
					}
				}
			}
		}
	}
	if n := table.Expiring(); n != 100 {
		t.Errorf("%d leases are not gone, want the 100 of the range that nobody leads", n)
	}
	if len(stuck) > 8 {
		t.Errorf("%d leases that cannot end are being revoked at a time, want two batches and two single ones", len(stuck))
	}
	for due := table.Next(); table.Expiring() > 0; due = table.Tick(0).Expired { // it has a leader again
		for _, b := range due {
			for _, l := range slices.Clone(b.Leases) {
				table.Remove(l)
			}
		}
	}
}

// However many leases wait for unavailable ranges, and whichever healthy ranges they also use, a
// lease of healthy ranges ends soon.
func TestLostRangesDelayNoOtherLease(t *testing.T) {
	const healthy, lost = 1, 1_000_000
	for name, rangesOf := range map[string]func(i uint64) []uint64{
		"first the healthy range": func(uint64) []uint64 { return []uint64{healthy, lost} },
		"many healthy ranges":     func(i uint64) []uint64 { return []uint64{healthy + i%1000, lost} },
		"many lost ranges":        func(i uint64) []uint64 { return []uint64{lost + i%1000} },
	} {
		table := newTable(LeaseConfig{})
		for i := range uint64(128_000) {
			l := table.Grant(int64(i+1), 2)
			for _, id := range rangesOf(i) {
				l.Record(id, 1)
			}
		}
		for id := range int64(1000) {
			table.Grant(-id-1, 2+id%8).Record(healthy+uint64(id%2), 1)
		}
		var latest int64
		for range 150 {
			for due := table.Tick(0).Expired; len(due) > 0; due = table.Next() {
				for _, b := range due {
					if slices.ContainsFunc(b.Leases, func(l *Lease) bool { return l.id > 0 }) {
						continue
					}
					for _, l := range b.Leases {
						latest = max(latest, table.now-l.deadline)
						table.Remove(l)
					}
				}
			}
		}
		if table.Len() != 128_000 || latest > 2000 {
			t.Errorf("%s: %d healthy leases are left, and one ended %d ms late", name, table.Len()-128_000, latest)
		}
	}
}

func describe(batches []*RevokeBatch) string {
	var out []string
	for _, b := range batches {
		var ids []int64
		for _, l := range b.Leases {
			ids = append(ids, l.id)
		}
		s := fmt.Sprintf("r%d%v", b.Place.RangeID, ids)
		if b.Again {
			s += "again"
		}
		out = append(out, s)
	}
	return strings.Join(out, " ")
}

// While others write, so many leases begin in a tick, on average, and twice as many as these
// writes if that is more; without others the next batch begins when one has ended.
func TestExpiryFollowsTheWritesOfOthers(t *testing.T) {
	for _, tt := range []struct {
		writes, want int64
	}{{0, 10_000}, {10, 25}, {100, 200}} {
		table := newTable(LeaseConfig{TickMillis: 1000, LateTicks: -1, MaxTogether: 10, MaxExpiring: 4, MinPerTick: 25})
		for id := range int64(20_000) {
			table.Grant(id+1, 2)
		}
		table.Tick(tt.writes)
		gone := int64(0)
		for range 20 {
			for due := table.Tick(tt.writes).Expired; len(due) > 0 && gone < 20*10_000; due = table.Next() {
				for _, b := range due {
					for _, l := range slices.Clone(b.Leases) {
						table.Remove(l)
						gone++
					}
				}
			}
		}
		if got := min(gone/20, 1000); got < min(tt.want, 1000) || got > min(tt.want+10, 1000) {
			t.Errorf("%d writes a tick: %d leases expire in one, want %d", tt.writes, got, tt.want)
		}
	}
}

// A new S extends leases, and spreads those that would expire together.
func TestRestoredLeasesAreSpread(t *testing.T) {
	for _, n := range []int{999, 3000} {
		table := newTable(LeaseConfig{TickMillis: 100, LateTicks: -1, ExtensionMillis: 1000, MaxExpiring: 1 << 20, RetryMillis: 1 << 40})
		for id := range int64(n) {
			table.Restore(id+1, 60, 5, nil)
		}
		table.Restored()
		first, most, last := 0, 0, 0
		for tick := 1; table.Expiring() < n; tick++ {
			expired := -table.Expiring()
			table.Tick(0)
			expired += table.Expiring()
			if expired > 0 && first == 0 {
				first = tick
			}
			most, last = max(most, expired), tick
		}
		if first != 60 {
			t.Errorf("%d leases of 5 s: the first expires after %d ticks, want 60", n, first)
		}
		if n < 1000 && last != first || n > 1000 && (most > 750 || last != first+30) {
			t.Errorf("%d leases expire from tick %d to %d, %d at a time", n, first, last, most)
		}
	}
}

// A lease does not end early because ticks come late, and many at once.
func TestLateTicksEndNoLeaseEarly(t *testing.T) {
	table := newTable(LeaseConfig{TickMillis: 100})
	table.Grant(1, 2) // the worker has stood still, and is told of five ticks now
	for range 5 + 19 {
		if due := table.Tick(0); len(due.Expired) > 0 {
			t.Fatal("a lease of 2 s has expired within 1.9 s")
		}
	}
	if due := table.Tick(0); len(due.Expired) != 1 {
		t.Error("a lease of 2 s lives longer than 2.5 s")
	}
}

// The leases that expire first come first.
func TestIDsAreInTheOrderOfExpiry(t *testing.T) {
	table := newTable(LeaseConfig{})
	for _, l := range [][2]int64{{5, 30}, {-3, 10}, {9, 20}, {4, 20}} {
		table.Grant(l[0], l[1])
	}
	if got := table.IDs(); !slices.Equal(got, []int64{-3, 4, 9, 5}) {
		t.Errorf("%v", got)
	}
}

// A million leases of one range each, of random ids, take less than 200 bytes each.
func TestALeaseIsSmall(t *testing.T) {
	const n = 1_000_000
	heap := func() uint64 {
		runtime.GC()
		var m runtime.MemStats
		runtime.ReadMemStats(&m)
		return m.HeapAlloc
	}
	before := heap()
	table := newTable(LeaseConfig{})
	rnd := rand.New(rand.NewPCG(1, 1))
	for range n {
		table.Grant(rnd.Int64(), cmp.Or(rnd.Int64N(100), 1)).Record(1, 1)
	}
	per := float64(heap()-before) / n
	t.Logf("%.0f bytes a lease", per)
	if per >= 200 {
		t.Errorf("%.0f bytes a lease", per)
	}
	runtime.KeepAlive(table)
}

func BenchmarkRenew(b *testing.B) {
	table := newTable(LeaseConfig{})
	for id := range int64(1_000_000) {
		table.Grant(id+1, 1_000_000)
	}
	b.ResetTimer()
	for i := range b.N {
		table.Renew(table.Get(int64(i%1_000_000) + 1))
		if i%1000 == 999 {
			table.Tick(0)
		}
	}
}

// newTable returns a table that spares no lease.
func newTable(cfg LeaseConfig) *LeaseTable {
	return NewLeaseTable(cfg, func(int64) bool { return false })
}
