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
			w.awaitAllQuiesced(t)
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

func (w *world) awaitAllQuiesced(t *testing.T) time.Duration {
	t.Helper()
	return w.until(t, time.Minute, "quiescence", func() bool {
		return !slices.ContainsFunc(w.nodes, func(n *simNode) bool { return len(n.core.Ranges.Loaded()) > 0 })
	})
}

// The work for a range that is written once must not grow with the time that other ranges take.
func TestIdleSoleVoterTakesFewTurns(t *testing.T) {
	const idleTicks = 300
	w := quiet(t, Options{Seed: 1, Nodes: 1, Shards: 1, IdleTicks: idleTicks})
	n := w.nodes[0]
	w.put(t, n, "a")
	began := n.core.Store.Stats().Rounds
	awake := w.awaitAllQuiesced(t)
	quiesced := n.core.Store.Stats().Rounds
	w.pass(t, awake)
	metaRounds := n.core.Store.Stats().Rounds - quiesced
	if ticks := int(awake / tickInterval); ticks < idleTicks-2 || ticks > idleTicks+2 {
		t.Errorf("the range quiesced after %d ticks", ticks)
	}
	if rounds := quiesced - began - metaRounds; rounds > idleTicks/5 {
		t.Errorf("the range took %d rounds in %d ticks", rounds, idleTicks)
	}
}

// The statistics rebuild their list of all ranges when a descriptor has another address.
func TestWakingPublishesNoNewDescriptor(t *testing.T) {
	w := quiet(t, Options{Seed: 1, Nodes: 1, Shards: 1, IdleTicks: 20})
	n := w.nodes[0]
	w.put(t, n, "a")
	w.awaitAllQuiesced(t)
	before := n.core.Ranges.Readers.AppendServed(nil)
	w.put(t, n, "a")
	if after := n.core.Ranges.Readers.AppendServed(nil); len(before) != 1 || !slices.Equal(before, after) {
		t.Errorf("%d descriptors before the wake, and other ones after it", len(before))
	}
}
