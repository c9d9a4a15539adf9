package simulation

import (
	"slices"
	"testing"
	"time"
)

// A transaction wakes its quiesced ranges side by side, so it takes as long for many as for two.
func TestTransactionWakesItsRangesAtOnce(t *testing.T) {
	const ranges = 17
	opt := Options{Seed: 1, Nodes: 3, Replicas: 3, Shards: 1, IdleTicks: 20}
	for i := 1; i < ranges; i++ {
		opt.Boundaries = append(opt.Boundaries, []byte(keyIn(i, "")))
	}
	w := quiet(t, opt)
	w.net.opt.MinDelay, w.net.opt.MaxDelay = roundTrip/2, roundTrip/2
	w.awaitVersion(t)
	w.placeSequencer(t, w.nodes[0])
	w.ask(t, w.nodes[0], putTxn(ranges))
	for _, client := range w.nodes[:2] {
		roundTrips := func(ranges int) float64 {
			w.until(t, time.Minute, "quiescence", func() bool {
				return !slices.ContainsFunc(w.nodes, func(n *simNode) bool { return len(n.core.Ranges.Loaded()) > 0 })
			})
			return (&meter{t: t, w: w, node: client}).requests(putTxn(ranges))
		}
		two := roundTrips(2)
		for _, n := range []int{16, ranges} {
			if got := roundTrips(n); got > two {
				t.Errorf("through node %d: %v round trips for %d ranges, and %v for two", client.index, got, n, two)
			}
		}
	}
}
