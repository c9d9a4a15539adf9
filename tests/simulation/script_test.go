package simulation

import (
	"time"

	"github.com/hawser-kv/hawser/tests/support/history"
)

// scriptOptions are those of a plain world, without what would disturb a script's own requests.
func scriptOptions(seed uint64, script func(*world) error) Options {
	c := plain(seed)
	return Options{
		Seed: seed, Steps: 500, Nodes: c.Nodes, Replicas: c.Replicas, Clients: 4, Shards: c.Shards, Faults: c.Faults, Rare: c.Rare,
		Drift: c.Drift, Splits: 3, Patience: c.Patience, Network: c.Network, KeepEntries: c.KeepEntries, MaxLogBytes: c.MaxLogBytes,
		Balance: c.Balance, script: script,
	}
}

// everyNode reports whether all nodes are up, have had a cut, and satisfy is.
func (w *world) everyNode(is func(*simNode) bool) bool {
	for _, n := range w.nodes {
		if n.down || n.core.Router.Directory() == nil || !is(n) {
			return false
		}
	}
	return true
}

// scriptedCalls sends a script's requests through the world's clients, one at a time, so they are
// part of the checked history.
type scriptedCalls struct {
	w      *world
	client *simClient
	op     *history.Op
}

// poll returns the last request once it has ended. If none is in flight and a client is idle, it
// sends next().
func (s *scriptedCalls) poll(next func() *history.Op) (ended *history.Op) {
	if op := s.op; op != nil {
		if s.client.op == op {
			return nil
		}
		if s.op = nil; op.Return != 0 { // otherwise no node was up
			return op
		}
	}
	for _, c := range s.w.clients {
		if c.op == nil {
			s.client, s.op = c, next()
			s.op.Client = c.id
			c.begin(s.op)
			break
		}
	}
	return nil
}

// eachSecond returns a function that calls f with some node, at most once per simulated second.
func (w *world) eachSecond(f func(*simNode)) func() {
	var due time.Duration
	return func() {
		if w.time.now < due {
			return
		}
		if n := w.pick(); n != nil && n.up() {
			due = w.time.now + time.Second
			f(n)
		}
	}
}
