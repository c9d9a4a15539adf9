package leaders

import (
	"sync/atomic"
	"time"

	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/internal/background"
)

// Pulse detects a disk stall. It probes the disk if no sync has finished since its last check, although
// something was written since its last probe. So what needs no sync is durable soon after a load ends, and
// an idle cluster leaves its disks alone. It finds no stall before Start.
type Pulse struct {
	// Syncs counts the syncs that have finished, whoever asked for them.
	Syncs func() uint64
	// Activity returns a number that changes with each write of the node or its cluster, but
	// not with a probe. It may wait for the disk.
	Activity func() uint64
	// Probe syncs the disk and waits for it.
	Probe func(*background.Task)
	// Timeout is how long a probe may take. Slack returns the extra time for a large write.
	Timeout time.Duration
	Slack   func() time.Duration
	Logger  *zap.Logger

	group *background.Group
	// probing is when the probe in flight began, or nil.
	probing atomic.Pointer[time.Time]
	// probed is the activity before the last probe. It belongs to the probe in flight.
	probed uint64
}

// Start starts the task that checks the disk.
func (p *Pulse) Start(g *background.Group) {
	p.group = g
	var seen uint64
	var logged bool
	g.Every(fitnessInterval, func(*background.Task) {
		if p.probing.Load() == nil {
			if syncs := p.Syncs(); syncs != seen {
				seen = syncs
			} else {
				p.probing.Store(new(g.Now()))
				g.Go(p.probeIfWritten)
			}
		}
		if stalled := p.Stalled(); stalled != logged {
			message := "disk stall ended"
			if stalled {
				message = "disk stall detected; transferring leadership to other nodes"
			}
			p.Logger.Warn(message, zap.Bool("stands-still", stalled))
			logged = stalled
		}
	})
}

// probeIfWritten probes the disk if anything was written since the last probe.
func (p *Pulse) probeIfWritten(t *background.Task) {
	defer p.probing.Store(nil)
	if activity := p.Activity(); activity != p.probed {
		p.probed = activity
		p.Probe(t)
	}
}

// Stalled reports whether a probe has taken too long. It is safe for concurrent use.
func (p *Pulse) Stalled() bool {
	began := p.probing.Load()
	if began == nil {
		return false
	}
	waited := p.group.Now().Sub(*began)
	return waited >= p.Timeout && waited >= p.Timeout+p.Slack()
}
