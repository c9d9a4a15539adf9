package sequencer

import (
	"math/rand/v2"
	"slices"
	"testing"
)

func TestKeptOrderOfLeasesEqualsASort(t *testing.T) {
	table, random := newTable(LeaseConfig{TickMillis: listingMillis / 4}), rand.New(rand.NewPCG(1, 2))
	afresh := 0
	for step := range 20_000 {
		id := 1 + random.Int64N(50)
		switch l, action := table.Get(id), random.IntN(8); {
		case l == nil:
			table.Grant(id, 1+random.Int64N(1000))
		case action == 0:
			table.Remove(l)
		case action == 1:
			table.Tick(0)
		case action == 2:
			if table.listing.order == nil {
				afresh++
			}
			if got, want := table.IDs(), table.byDeadline(); !slices.EqualFunc(got, want, func(id int64, o ordered) bool { return id == o.id }) {
				t.Fatalf("step %d: listed %v, want %v", step, got, want)
			}
		case !l.Expired():
			table.Renew(l)
		}
	}
	if afresh < 2 {
		t.Error("the order was never dropped")
	}
}
