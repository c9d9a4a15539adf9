package simulation

import (
	"fmt"
	"slices"

	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/tests/support/history"
)

const (
	// A world has up to maxCodas codas, each of at most codaSteps steps that are codaPause apart.
	maxCodas, codaSteps = 4, 8
	codaPause           = 3 * tickInterval
)

// playCodas gives a small, aimed world with moves or merges some codas, once it is at rest.
func (w *world) playCodas() error {
	if w.aimer == nil || w.opt.FaultPace == 0 || w.mover == nil && w.merger == nil {
		return nil
	}
	if err := w.quiesce(func() bool { return len(w.leases.attached) == 0 && w.whole() }); err != nil {
		return fmt.Errorf("leases that nobody renews do not end: %v: %w", w.leases.attached, err)
	}
	for range w.rng.IntN(maxCodas + 1) {
		if err := w.playCoda(keyAt(w.rng.IntN(w.keys()))); err != nil {
			return fmt.Errorf("coda: %w", err)
		}
	}
	return nil
}

// playCoda has all servers watch the range of a key, and deletes its keys. While sluggish tasks write that out,
// the range is reshaped. Each write wakes most of what waits, so none follows until all watchers have their events.
func (w *world) playCoda(key []byte) error {
	start, end := clientKeysOf(w.pick().core.Router.Directory().Lookup(key))
	c := w.watchEverywhere(start, end)
	c.fillBeside(key)
	if err := w.quiesce(func() bool { return c.op == nil }); err != nil {
		return err
	}
	c.deleteKeys(start, end)
	if err := w.reshapeWhileDeleting(key); err != nil {
		return err
	}
	if err := w.quiesce(func() bool { return c.op == nil && c.reached(w.lastAnswered) }); err != nil {
		return fmt.Errorf("watchers do not reach revision %d: %w", w.lastAnswered, err)
	}
	c.stopWatching()
	return nil
}

// reshapeWhileDeleting repeats one kind of operation on the range of a key, for as long as a member has a pending
// deletion. Different kinds would mostly keep each other from beginning.
func (w *world) reshapeWhileDeleting(key []byte) error {
	w.hushed = true
	defer func() { w.hushed = false }()
	for _, n := range w.nodes {
		n.sluggish = w.rng.Uint64()
		if n == w.sequencer() { // It runs the operations.
			n.sluggish = 0
		}
	}
	kind := w.rng.Uint()
	for range codaSteps {
		if err := w.quiesceFor(codaPause); err != nil {
			return err
		}
		busy := slices.DeleteFunc(w.remaining(), func(n *simNode) bool {
			return !n.up() || n.core.MVCC.Pending() == 0 || n.core.Router.Directory() == nil
		})
		if len(busy) == 0 {
			break
		}
		n := busy[w.rng.IntN(len(busy))]
		if choices := w.reshapings(n, n.core.Router.Directory().Lookup(key)); len(choices) > 0 {
			choices[kind%uint(len(choices))]()
		}
	}
	return nil
}

// clientKeysOf returns the part of a range that has the clients' keys. The range must have one.
func clientKeysOf(d *rangepb.RangeDescriptor) (start, end []byte) {
	last := "l"
	if len(d.End) > 0 {
		last = min(last, string(d.End))
	}
	return []byte(max("k", string(d.Start))), []byte(last)
}

// watchEverywhere returns a new client that watches a span on each server that is up.
func (w *world) watchEverywhere(start, end []byte) *simClient {
	c := w.addClient()
	for _, n := range w.readyServers() {
		wt := &simWatch{c: c, Watch: &history.Watch{Name: fmt.Sprint("watch on server ", n.index), Start: string(start), End: string(end)}}
		c.watches = append(c.watches, wt)
		wt.connectTo(n)
	}
	return c
}

// readyServers returns the members and proxies that serve clients now.
func (w *world) readyServers() []*simNode {
	return slices.DeleteFunc(slices.Concat(w.nodes, w.proxies), func(n *simNode) bool { return !n.up() || n.proxy != nil && !n.proxy.ready })
}
