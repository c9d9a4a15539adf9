package simulation

import (
	"testing"
	"time"

	"github.com/hawser-kv/hawser/proto/placementpb"
)

// TestHeavyLoadOnTheSequencer: in a large cluster, rounds replace the witnesses
// for as long as the load lasts. Clusters of up to five members do not change.
func TestHeavyLoadOnTheSequencer(t *testing.T) {
	for nodes, large := range map[int]bool{5: false, 6: true} {
		w := quiet(t, Options{Seed: 1, Nodes: nodes, Replicas: 3, Shards: 1, Registers: true, HeavyRate: 280})
		w.placeSequencer(t, w.nodes[0])
		w.awaitMetaVoters(t, 1, 2, 3, 4, 5)
		read := func(lasts, pause time.Duration) {
			for end := w.time.now + lasts; w.time.now < end; w.pass(t, pause) {
				answered := false
				w.nodes[nodes-1].core.Client.ListLeases(func(_ *placementpb.LeaseListed, err error) { answered = err == nil })
				w.until(t, tickInterval/4, "an answer", func() bool { return answered })
			}
		}
		for _, pause := range []time.Duration{2 * tickInterval, time.Microsecond, 2 * tickInterval} {
			read(electionTimeout+4*tickInterval, pause)
			before := w.stats.Witnessed
			read(4*tickInterval, pause)
			heavy, witnesses := large && pause < tickInterval, w.stats.Witnessed-before
			if (witnesses == 0) != heavy {
				t.Errorf("%d nodes, a read every %v: %d witnesses", nodes, pause, witnesses)
			}
		}
	}
}
