package schedule

import (
	"slices"
	"sync"
	"time"

	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/proto/placementpb"
)

const (
	// pressedHold replaces the setting while somebody waits for the removal, or space is short. It is
	// below the timeout of etcdctl.
	pressedHold = 3 * time.Second
	// maxHeld bounds the compactions that wait apart. Further ones join the newest.
	maxHeld = 1024
)

// Hold stands between the compactions of the keyspace and a node's compactor. Clients see a
// compaction at once, but its history stays until a backup covers it or the bound has passed. It is
// safe for concurrent use.
type Hold struct {
	Progress *ScheduleProgress
	Policy   func() placementpb.BackupPolicy
	// Pressed reports whether a request waits for the removal of history, or space is short.
	Pressed func() bool
	// Release lets the node remove the history below a revision. It may get revisions out of order.
	Release func(revision int64)
	// Interval is the time between two calls of Tick.
	Interval time.Duration
	Logger   *zap.Logger

	mu sync.Mutex
	// now is the time since the start, counted in ticks.
	now time.Duration
	// newest is the highest revision that was requested, and held are those that wait, in order.
	newest int64
	held   []compaction
	// overtaken is the backup's revision when a compaction last gave up on it, plus 1.
	overtaken int64
}

type compaction struct {
	revision int64
	since    time.Duration
}

// Request takes the compacted revision of a cut.
func (h *Hold) Request(revision int64) {
	h.mu.Lock()
	grew := revision > h.newest
	switch {
	case !grew:
	case len(h.held) == maxHeld:
		h.newest, h.held[maxHeld-1].revision = revision, revision
	default:
		h.newest, h.held = revision, append(h.held, compaction{revision, h.now})
	}
	h.mu.Unlock()
	if grew {
		h.release(0)
	}
}

// Tick passes one tick.
func (h *Hold) Tick() { h.release(h.Interval) }

func (h *Hold) release(passed time.Duration) {
	h.mu.Lock()
	h.now += passed
	waiting := len(h.held) > 0
	h.mu.Unlock()
	if !waiting {
		return
	}
	policy := h.Policy()
	bound := policy.Hold
	if policy.URL == "" {
		bound = 0
	} else if h.Pressed() {
		bound = min(bound, pressedHold)
	}
	covered := h.Progress.State().Of(policy.URL).GetRevision()
	revision, overtakes := h.take(covered, bound)
	if overtakes {
		h.Logger.Warn("compaction no longer waits for the scheduled backup; the next one may be full",
			zap.Int64("compact-revision", revision), zap.Int64("backup-revision", covered), zap.Duration("waited", bound))
	}
	if revision > 0 {
		h.Release(revision)
	}
}

// take removes the compactions that need not wait any longer, and returns the newest or 0. overtakes
// is true for the first that gives up on a backup.
func (h *Hold) take(covered int64, bound time.Duration) (revision int64, overtakes bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	n := 0
	for ; n < len(h.held) && (h.held[n].revision <= covered || h.now-h.held[n].since >= bound); n++ {
		revision = h.held[n].revision
	}
	h.held = slices.Delete(h.held, 0, n)
	if overtakes = revision > covered && bound > 0 && h.overtaken != covered+1; overtakes {
		h.overtaken = covered + 1
	}
	return revision, overtakes
}
