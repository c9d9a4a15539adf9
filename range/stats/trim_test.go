package stats

import (
	"fmt"
	"testing"
	"time"

	"github.com/hawser-kv/hawser/proto/placementpb"
)

// thousandKeys returns a measured range of the keys 000 to 999, in buckets of a few keys.
func thousandKeys(t *testing.T) *fixture {
	f := newFixture(t, 8<<10)
	for i := range 1000 {
		f.put(fmt.Sprintf("%03d", i), 1000)
	}
	f.pass(time.Minute)
	return f
}

func TestTrimCutsAtTheEdgeOfTheColdKeys(t *testing.T) {
	uniform := func(i int) int { return i * 389 % 1000 }
	for name, c := range map[string]struct {
		key func(i int) int
		// The boundary lies between from and to. Without them there is none.
		from, to string
	}{
		"hot keys near the end":   {func(i int) int { return 800 + i%10 }, "780", "801"},
		"hot keys near the start": {func(i int) int { return 100 + i%10 }, "109", "130"},
		"two hot spots":           {func(i int) int { return i % 2 * 990 }, "000", "991"},
		"beside other requests":   {func(i int) int { return []int{uniform(i), 900}[min(i%10, 1)] }, "600", "901"},
		"all keys":                {uniform, "", ""},
	} {
		t.Run(name, func(t *testing.T) {
			f := thousandKeys(t)
			f.m.SplitOrdered(&placementpb.SplitOrder{RangeId: 1, Epoch: f.ranges[0].Epoch, ByLoad: true, Trim: true})
			for i := range 300 {
				f.pass(10 * time.Millisecond)
				f.m.Sampler.Observe(1, fmt.Appendf(nil, "%03d", c.key(i)), 1)
			}
			if even := f.reported[1].EvenlyLoaded; even != (c.from == "") || even != (len(f.splits) == 0) {
				t.Fatalf("evenly loaded: %t; splits: %q", even, f.splits)
			}
			if c.from != "" && (f.splits[0] <= c.from || f.splits[0] >= c.to) {
				t.Errorf("split at %q", f.splits[0])
			}
		})
	}
}

func TestOrderGivesTheShareOrTheKey(t *testing.T) {
	for want, order := range map[string]*placementpb.SplitOrder{"25": {LeftShare: 0.255}, "90": {LeftShare: 0.905}, "/a/": {Key: []byte("/a/")}} {
		f := thousandKeys(t)
		order.RangeId, order.Epoch = 1, f.ranges[0].Epoch
		f.m.SplitOrdered(order)
		if f.pass(time.Second); len(f.splits) != 1 || f.splits[0][:len(want)] != want {
			t.Errorf("%v splits at %q", order, f.splits)
		}
	}
}
