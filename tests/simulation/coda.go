package simulation

import (
	"fmt"
	"slices"

	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/tests/support/history"
)

const (
	// One of codaOdds worlds with moves or merges has a coda, of at most codaSteps steps that are codaPause apart.
	codaOdds, codaSteps = 2, 12
	codaPause           = 4 * tickInterval
)

// playCoda may give a world that has come to rest a last write, to a range that all servers watch. While sluggish
// tasks do what follows from it, that range is split, merged, moved or handed over. Each write wakes most of what
// waits, so a wake-up that such an operation loses shows only after the last one.
func (w *world) playCoda() error {
	if w.aimer == nil || w.opt.FaultPace == 0 || w.mover == nil && w.merger == nil || w.rng.IntN(codaOdds) > 0 {
		return nil
	}
	if err := w.quiesce(func() bool { return len(w.leases.attached) == 0 && w.whole() }); err != nil {
		return fmt.Errorf("leases that nobody renews do not end: %v: %w", w.leases.attached, err)
	}
	key := keyAt(w.keyChooser.recent())
	start, end := clientKeysOf(w.pick().core.Router.Directory().Lookup(key))
	w.watchEverywhere(start, end)
	c := w.addClient()
	c.fillBeside(key)
	if err := w.quiesce(func() bool { return c.op == nil }); err != nil {
		return err
	}
	w.hushed = true
	defer func() { w.hushed = false }()
	for _, n := range w.nodes {
		if n.sluggish = w.rng.Uint64(); n == w.sequencer() { // It runs the operations.
			n.sluggish = 0
		}
	}
	c.deleteKeys(start, end)
	for range codaSteps {
		until := w.time.now + codaPause
		if err := w.quiesce(func() bool { return w.time.now >= until }); err != nil {
			return err
		}
		busy := slices.DeleteFunc(w.remaining(), func(n *simNode) bool {
			return !n.up() || n.core.MVCC.Pending() == 0 || n.core.Router.Directory() == nil
		})
		if len(busy) == 0 {
			break
		}
		for range 3 {
			n := busy[w.rng.IntN(len(busy))]
			w.oneOf(w.reshapings(n, n.core.Router.Directory().Lookup(key)))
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

// watchEverywhere opens a watcher of a span on each server that is up.
func (w *world) watchEverywhere(start, end []byte) {
	c := w.addClient()
	for _, n := range slices.Concat(w.nodes, w.proxies) {
		if n.up() && (n.proxy == nil || n.proxy.ready) {
			wt := &simWatch{c: c, Watch: &history.Watch{Name: fmt.Sprint("watch on server ", n.index), Start: string(start), End: string(end)}}
			c.watches = append(c.watches, wt)
			wt.connectTo(n)
		}
	}
}
