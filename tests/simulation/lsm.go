package simulation

import (
	"context"
	"slices"
	"time"

	"github.com/cockroachdb/pebble/v2"

	"github.com/hawser-kv/hawser/internal/durable"
	"github.com/hawser-kv/hawser/range/engine"
	"github.com/hawser-kv/hawser/range/replica"
)

// This file does what Pebble's goroutines do on a server, at moments that the seed decides.

const (
	// memTableBytes is the size of Pebble's smallest memtable, less a margin for the commits that
	// bypass the store.
	memTableBytes = (256 - 48) << 10
	// rowOverheadBytes exceeds the mean size of a node in a memtable's skip list.
	rowOverheadBytes = 56
)

// makeRoom flushes before a batch would fill the memtable. Pebble's own moment for that depends on
// the random heights in its skip list, and decides what a crash keeps.
func (n *simNode) makeRoom(b *pebble.Batch) error {
	size := b.Len() + int(b.Count())*rowOverheadBytes
	if before := n.disk.fill(size); before == 0 || before+size <= memTableBytes {
		return nil
	}
	if err := n.core.DB.Flush(); err != nil {
		return err
	}
	n.disk.fill(size)
	return nil
}

// fill adds to the estimated size of the memtable, and returns the size before. Each memtable has
// a log of its own.
func (d *disk) fill(bytes int) (before int) {
	d.mu.Lock()
	defer d.mu.Unlock()
	before = d.mu.log.memTableBytes
	d.mu.log.memTableBytes += bytes
	return before
}

const (
	// calmSublevels is the deepest level 0 without write pressure (range/engine).
	calmSublevels = 11
	// lowestPressure leaves a range 768 bytes per tick. A lower one would hardly slow these clients.
	lowestPressure = 14
	// maxBacklog is how long LSM compactions stay behind, once the engine has noticed.
	maxBacklog = 3 * time.Second
)

// fallBehind stacks up SSTables in a node's level 0, and keeps them there for a while. The engine
// measures the pressure itself.
func (w *world) fallBehind() error {
	n := w.pick()
	if n == nil || !n.up() {
		return nil
	}
	if s := slices.IndexFunc(w.nodes, func(n *simNode) bool { return n.up() && len(n.core.Ranges.Leads()) > 0 }); s >= 0 && w.rng.IntN(3) > 0 {
		n = w.nodes[s] // a follower's pressure counts only up to a level that these clients do not feel
	}
	if n.behind() {
		return nil
	}
	pressure := lowestPressure + [...]int{0, 1, 1, 2}[w.rng.IntN(4)]
	for {
		depth, err := engine.Level0Depth(n.core.DB)
		if err != nil {
			return err
		}
		if depth >= calmSublevels+pressure {
			break
		}
		if err := n.core.DB.Delete(durable.NodeKey("unused"), pebble.NoSync); err != nil {
			return err
		}
		if err := n.core.DB.Flush(); err != nil {
			return err
		}
	}
	n.behindUntil = w.time.now + time.Second + w.upTo(maxBacklog)
	return nil
}

// behind reports whether the node's LSM compactions stand still.
func (n *simNode) behind() bool { return n.w.time.now < n.behindUntil }

// relieve looks at a node after its tick. It counts the effects of write pressure, and compacts an
// engine that has some, unless that is to stay behind.
func (n *simNode) relieve() error {
	w, pressure := n.w, n.core.WritePressure()
	if pressure == 0 {
		return nil
	}
	if !n.behind() {
		return n.compactAll()
	}
	if pressure == engine.MaxPressure {
		w.stats.Writes[highestPressure]++
	}
	if w.playing && w.rng.IntN(10) == 0 {
		w.burst()
	}
	if pressure < engine.MaxPressure {
		n.after(tickInterval*9/10, n.countThrottled) // each tick brings a new allowance
	}
	return nil
}

// compactAll moves all rows of the engine to its last level.
func (n *simNode) compactAll() error {
	return n.core.DB.Compact(context.Background(), []byte{0}, []byte{lastPrefix + 1}, false)
}

func (n *simNode) countThrottled() {
	for _, l := range n.core.Ranges.Leads() {
		n.core.Store.Post(l.RangeId, &replica.AskStatus{Done: func(s replica.Status, _ error) {
			if s.Throttled {
				n.w.stats.Writes[throttledLeader]++
			}
		}})
	}
}
