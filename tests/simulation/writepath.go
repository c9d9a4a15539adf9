package simulation

import (
	"strings"
	"time"

	"github.com/hawser-kv/hawser/cmd/node"
	"github.com/hawser-kv/hawser/proxy/admission"
	"github.com/hawser-kv/hawser/range/compactor"
	"github.com/hawser-kv/hawser/range/replica"
)

// writeEvent is something that happens on the write path.
type writeEvent int

const (
	prefetchedWrite writeEvent = iota
	headRow
	compressedRow
	blobFile
	throttledLeader
	highestPressure
	queueFull
	tooManyHeld
	releasedCaches
	delayedRequest
	notAdmitted
	trimmedMemory
	writeEvents
)

func (e writeEvent) String() string {
	return [...]string{
		"prefetched write", "head row", "compressed row", "blob file", "tick of a throttled leader", "tick at the highest pressure",
		"write refused by a full queue", "write refused for held bytes", "release of caches",
		"request delayed by admission", "request refused by admission", "trim of native memory",
	}[e]
}

// writeCounts counts each writeEvent.
type writeCounts [writeEvents]int

// refused counts the gate that has refused a write. Errors cross the network as text.
func (c *writeCounts) refused(err error) {
	switch text := err.Error(); {
	case strings.Contains(text, replica.ErrTooManyRequests.Error()):
		c[queueFull]++
	case strings.Contains(text, "the ranges hold too many writes"):
		c[tooManyHeld]++
	case strings.Contains(text, admission.ErrOverloaded.Error()):
		c[notAdmitted]++
	}
}

// The longest pauses between two bursts of the crowd, and two backlogs of LSM compactions.
const (
	burstPause   = 3 * time.Second
	backlogPause = 4 * time.Second
)

// loadWritePath starts the crowd and the backlogs, if the world has them.
func (w *world) loadWritePath() {
	for range w.opt.Crowd {
		w.crowd = append(w.crowd, newClient(w, len(w.clients)))
		w.clients = append(w.clients, w.crowd[len(w.crowd)-1])
	}
	if w.opt.Crowd > 0 {
		w.repeat(burstPause, w.burst)
	}
	if w.opt.Pressure {
		w.repeat(backlogPause, func() { w.failedIf(w.fallBehind()) })
	}
}

// repeat calls f after random pauses throughout the random phase.
func (w *world) repeat(maxPause time.Duration, f func()) {
	w.time.after(w.upTo(maxPause), func() {
		if w.playing && !w.preparing {
			f()
		}
		if w.playing {
			w.repeat(maxPause, f)
		}
	})
}

// burst has every idle client of the crowd send a request. A cluster that is to follow must stay empty.
func (w *world) burst() {
	if w.following != nil && !w.following.started {
		return
	}
	for _, c := range w.crowd {
		if c.op == nil {
			c.request()
		}
	}
}

// tuneWritePath makes the write path replay, and lowers its limits in a world with little memory.
func (w *world) tuneWritePath(c *node.CoreConfig) {
	c.Engine.Simulated = true
	c.MVCC.RecentBytes, c.MVCC.FixedHash = w.recentBytes(), true
	if w.opt.Idle {
		c.Heap, c.IdleInterval = idleHeap{w}, idleLook
		c.Ceiling = compactor.MemoryCeiling{Process: idleHeap{w}, Limit: 512 << 20, Heap: 256 << 20}
	}
	scale := w.opt.Memory
	if scale == 0 {
		return
	}
	c.Router.MaxHeldBytes, c.LogCacheBytes = int64(scale)*6<<10, int64(scale)*4<<10
	if w.opt.TenantMoves && w.opt.LargeValues {
		// As on a server, the limit must fit the largest request. Here that is a batch of follow: 64 KiB and one value.
		c.Router.MaxHeldBytes = max(c.Router.MaxHeldBytes, 72<<10)
	}
	l := &c.Limits
	l.MaxQueued, l.MaxQueuedBytes, l.MaxInflightBytes, l.TargetEntryBytes = scale*10, scale*6<<10, scale*2<<10, 256
	l.MaxEvaluationRows = 16
}

// countWrites adds what the node has counted in the life that ends.
func (n *simNode) countWrites() {
	n.w.stats.Writes[prefetchedWrite] += int(n.core.Ranges.Prefetched())
	n.w.stats.Writes[blobFile] += int(n.disk.blobFiles.Swap(0))
}
