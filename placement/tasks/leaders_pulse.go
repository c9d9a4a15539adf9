package tasks

import (
	"sync/atomic"
	"time"

	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/internal/background"
)

// PulseConfig is what a Pulse needs of its node.
type PulseConfig struct {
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
}

// Pulse detects a disk stall. It probes the disk if no sync has finished since its last check, although
// something was written since its last probe. So what needs no sync is durable soon after a load ends, and
// an idle cluster leaves its disks alone.
type Pulse struct {
	cfg PulseConfig
	// probe is the one in flight, or nil.
	probe atomic.Pointer[probe]
	// seen and logged belong to the checking task.
	seen   uint64
	logged bool
	// probed is the activity before the last probe. It belongs to the probe in flight.
	probed uint64
}

type probe struct {
	clock *background.Group
	began time.Time
}

// NewPulse returns a Pulse that finds no stall before Start.
func NewPulse(cfg PulseConfig) *Pulse { return &Pulse{cfg: cfg} }

// Start starts the task that checks the disk.
func (p *Pulse) Start(g *background.Group) {
	g.Every(fitnessInterval, func(*background.Task) { p.check(g) })
}

func (p *Pulse) check(g *background.Group) {
	if p.probe.Load() == nil {
		if syncs := p.cfg.Syncs(); syncs != p.seen {
			p.seen = syncs
		} else {
			p.probe.Store(&probe{clock: g, began: g.Now()})
			g.Go(func(t *background.Task) {
				defer p.probe.Store(nil)
				if p.isDue() {
					p.cfg.Probe(t)
				}
			})
		}
	}
	if stalled := p.Stalled(); stalled != p.logged {
		message := "disk stall ended"
		if stalled {
			message = "disk stall detected; transferring leadership to other nodes"
		}
		p.cfg.Logger.Warn(message, zap.Bool("stands-still", stalled))
		p.logged = stalled
	}
}

// isDue reports whether anything was written since it last returned true.
func (p *Pulse) isDue() bool {
	before := p.probed
	p.probed = p.cfg.Activity()
	return p.probed != before
}

// Stalled reports whether a probe has taken too long. It is safe for concurrent use.
func (p *Pulse) Stalled() bool {
	probe := p.probe.Load()
	if probe == nil {
		return false
	}
	waited := probe.clock.Now().Sub(probe.began)
	return waited >= p.cfg.Timeout && waited >= p.cfg.Timeout+p.cfg.Slack()
}
