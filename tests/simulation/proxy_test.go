package simulation

import (
	"testing"
	"time"

	"github.com/hawser-kv/hawser/proto/placementpb"
)

// awaitProxy adds a proxy to a quiet world, and waits until it serves and reaches every member.
func (w *world) awaitProxy(t *testing.T) *simNode {
	t.Helper()
	n := w.addProxy()
	w.until(t, time.Minute, "a proxy that serves", func() bool { return n.proxy.ready && len(n.peers.detach) == len(w.remaining()) })
	return n
}

// TestSequencerForgetsCrashedProxies: each start has a new id, and none of them is kept.
func TestSequencerForgetsCrashedProxies(t *testing.T) {
	w := quiet(t, Options{Seed: 1, Nodes: 3, Shards: 1})
	w.awaitVersion(t)
	n := w.awaitProxy(t)
	known, ids := w.sequencer().core.Placement.Stats().Known, map[uint64]bool{}
	for range 5 {
		ids[n.id()] = true
		n.crashProxy(soonBack)
		w.until(t, time.Minute, "the next proxy", func() bool { return n.proxy.ready })
	}
	w.pass(t, 2*breakNoticed)
	if now := w.sequencer().core.Placement.Stats().Known; now != known || len(ids) != 5 {
		t.Errorf("the sequencer knew %d nodes and proxies, and %d after proxies with %d ids", known, now, len(ids))
	}
}

// Members admit a proxy before there is a sequencer. It then serves with only a majority of the founders.
func TestProxyServesBeforeAllFoundersHaveStarted(t *testing.T) {
	for seed := range uint64(8) {
		c, err := newCalm(seed, 3)
		if err != nil {
			t.Fatal(err)
		}
		c.failedIf(c.nodes[0].holdDown())
		c.failedIf(c.until("admission", time.Minute, func() bool { return c.nodes[1].core.Admission.Admitted() && c.nodes[2].core.Admission.Admitted() }))
		c.net.isolate(1, 2) // No sequencer is elected before the proxy has connected.
		n := c.addProxy()
		c.failedIf(c.pass(10 * time.Second))
		c.net.heal()
		c.failedIf(c.until("a proxy that serves", time.Minute, func() bool {
			return n.proxy.ready
		}))
		if v := n.front().Version.Current(); v < placementpb.MinVersion {
			t.Errorf("seed %d: the proxy serves at version %d", seed, v)
		}
		c.failedIf(c.nodes[0].release())
		if c.failedIf(c.close()); c.fail != nil {
			t.Fatalf("seed %d: %v", seed, c.fail)
		}
	}
}
