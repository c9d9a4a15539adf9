package watch

import (
	"math"
	"sync"

	"github.com/hawser-kv/hawser/mvcc/spans"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// PreviousDemand has the spans that are watched with prev_kv. Remote feeds of those spans carry
// previous versions. It is safe for concurrent use, and calls nothing under its lock.
type PreviousDemand struct {
	mu sync.RWMutex
	// watchers counts those of each span.
	watchers spans.Tree[int]
	version  uint64
}

// PreviousDemand returns the spans that the hub's watchers want previous versions of.
func (h *Hub) PreviousDemand() *PreviousDemand { return &h.groups.previous }

// Overlaps reports whether a watcher wants the previous versions of a key in a span.
func (d *PreviousDemand) Overlaps(s rangepb.Span) bool {
	d.mu.RLock()
	defer d.mu.RUnlock()
	_, _, found, _ := d.watchers.Latest(s.Start, s.End, 0, math.MaxUint64)
	return found
}

// Version changes whenever the set of spans does.
func (d *PreviousDemand) Version() uint64 {
	d.mu.RLock()
	defer d.mu.RUnlock()
	return d.version
}

// count adds a watcher, or removes it if delta is -1.
func (d *PreviousDemand) count(w *watcher, delta int) {
	if !w.prevKV {
		return
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	d.watchers.Edit(w.start, w.end, 1, func(n int, found bool) (int, bool) {
		if n += delta; !found || n == 0 {
			d.version++
		}
		return n, n > 0
	})
}
