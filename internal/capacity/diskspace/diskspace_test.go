package diskspace

import (
	"math"
	"testing"
)

func TestLimits(t *testing.T) {
	for name, c := range map[string]struct {
		Usage
		room, excess, capacity int64 // in MiB
	}{
		"a small disk":  {Usage{Free: 350 * mib}, -66, 2, 30},
		"a large disk":  {Usage{Used: 90_000 * mib, Free: 10_000 * mib}, 0, -5000, 9680},
		"a quota":       {Usage{Used: 850 * mib, Free: 10_000 * mib, Quota: 1000 * mib}, -50, -50, 150},
		"no free byte":  {Usage{Used: 100 * mib, FreeKnown: true}, -416, 352, -320},
		"unknown space": {Usage{Used: 100 * mib, Quota: 1000 * mib}, -416, 352, 900},
	} {
		if room, excess, capacity := c.Room()/mib, c.Excess()/mib, c.Capacity()/mib; room != c.room || excess != c.excess || capacity != c.capacity {
			t.Errorf("%s: room %d, excess %d, capacity %d MiB", name, room, excess, capacity)
		}
	}
}

// Whatever the sizes, a node that receives all it may neither gives replicas away nor rejects puts.
func TestLimitsAreOrdered(t *testing.T) {
	sizes := []uint64{0, 1, 200 * mib, 300 * mib, 350 * mib, 600 * mib, 1 << 33, 1 << 42, math.MaxInt64, math.MaxUint64}
	for _, used := range sizes {
		for _, free := range sizes[1:] {
			for _, quota := range sizes {
				u := Usage{Used: used, Free: free, Quota: quota}
				if u.Room() > -u.Excess() || -u.Excess() > u.Capacity() {
					t.Errorf("%+v: room %d, excess %d, capacity %d", u, u.Room(), u.Excess(), u.Capacity())
				}
				if n := u.Capacity(); n >= 0 && (Usage{Free: free - uint64(n)}).RejectsPuts() {
					t.Errorf("%+v rejects puts after receiving %d bytes", u, n)
				}
			}
		}
	}
}

func TestLimitsFollowASmallVolume(t *testing.T) {
	for volume, want := range map[uint64]uint64{0: Reserve, 200 << 20: 50 << 20, 256 << 20: 64 << 20, 1 << 30: Reserve, 1 << 40: Reserve} {
		if got := ReserveOf(volume); got != want {
			t.Errorf("a volume of %d bytes has a reserve of %d, want %d", volume, got, want)
		}
	}
	empty := Usage{Used: 2 << 20, Free: 180 << 20, FreeKnown: true, Reserve: ReserveOf(200 << 20)}
	if empty.RejectsPuts() || empty.Room() <= 0 || empty.Excess() > 0 || empty.Capacity() < empty.Room() {
		t.Errorf("an empty volume: rejects puts %t, room %d, excess %d, capacity %d", empty.RejectsPuts(), empty.Room(), empty.Excess(), empty.Capacity())
	}
	empty.Reserve = 0
	if !empty.RejectsPuts() {
		t.Error("a node that reports no reserve must count with the largest")
	}
}

const mib = 1 << 20

func TestWritesToASheddingNodeLeaveItsMovesTime(t *testing.T) {
	for free, want := range map[uint64]int64{Reserve + 3000*mib: 100 * mib, Reserve + 60*mib: 2 * mib, Reserve: mib, 1: mib, 0: largest} {
		if got := (Usage{Free: free}).SheddingRate(); got != want {
			t.Errorf("with %d bytes free, the rate is %d, want %d", free, got, want)
		}
	}
}
