package simulation

import (
	"math/rand/v2"
	"testing"
	"time"
)

// withProxies gives a third of the seeds one or two standalone proxies.
func withProxies(options func(seed uint64) Options) func(seed uint64) Options {
	return func(seed uint64) Options {
		o := options(seed)
		o.Proxies = max(0, rand.New(rand.NewPCG(seed, 0x70726f78)).IntN(6)-3)
		return o
	}
}

// awaitProxy adds a proxy to a quiet world, and waits until it serves and reaches every member.
func (w *world) awaitProxy(t *testing.T) *simNode {
	t.Helper()
	n := w.addProxy()
	w.until(t, time.Minute, "a proxy that serves", func() bool { return n.proxy.ready && len(n.peers.detach) == len(w.remaining()) })
	return n
}

// TestSimulatedProxies has two proxies in every seed, and faults in all of them.
func TestSimulatedProxies(t *testing.T) {
	s, whole := simulate(t, proxyOptions, 20, 2)
	if p := s.Proxies; whole && (p.Crashes == 0 || p.Starts <= p.Crashes/2 || p.Partitions == 0 || p.Answered == 0 || p.Events == 0) {
		t.Errorf("the proxies did too little: %+v", p)
	}
}

func proxyOptions(seed uint64) Options {
	o := clusterOptions(seed + (seed-1)/3) // skips every fourth, which has no faults
	o.Proxies, o.Rare = 2, 8               // the members fail rarely, so that the proxies have work
	return o
}

// TestSeedWithProxiesReplaysExactly: the proxies' tasks, too, are a function of the seed.
func TestSeedWithProxiesReplaysExactly(t *testing.T) {
	a, errA := Simulate(proxyOptions(1))
	b, errB := Simulate(proxyOptions(1))
	if a != b || errA != nil || errB != nil {
		t.Errorf("%v, %v\n%v, %v", a, errA, b, errB)
	}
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
