package node

import (
	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/internal/logging"
	"github.com/hawser-kv/hawser/mvcc"
)

// startScrub starts the checks of this node's replicas, part by part, at a pace that fits the store and the machine.
func startScrub(g *background.Group, c *Core) {
	local, checker := &c.Integrity.Scrub, checkClientOf(c.Frontend)
	local.Start(g, c.NodeID, c.cfg.ScrubInterval, c.founded, func(t *background.Task, rangeID uint64, from []byte) ([]byte, error) {
		span, err := local.Part(t, rangeID, from, c.cfg.ScrubPartBytes)
		if err != nil {
			return nil, err
		}
		return checker.Scrub(t, span)
	})
	maxShare := float64(c.cfg.machine.ScrubPercent()) / 100
	storedBytes := func() int64 { return c.engine.Uncompressed().InUse }
	local.StartGovernor(g, c.cfg.ScrubInterval, maxShare, storedBytes, c.log)
}

// collectScrub exports the progress of the scrub, and what it and the reads have found.
func (c *Core) collectScrub(s logging.Samples) {
	m := c.Integrity
	for _, kind := range mvcc.MismatchKinds() {
		s.Counter("hawser_derived_mismatches_total", "Times that derived state differed from the versions.", float64(m.Mismatches.Count(kind)), "kind", string(kind))
	}
	s.Counter("hawser_scrub_bytes_total", "Bytes of keys and values that the scrub has checked on this node.", float64(m.Scrub.Bytes.Load()))
	s.Counter("hawser_scrub_busy_seconds_total", "Time that the scrub has worked on this node.", m.Scrub.Budget.Spent().Seconds())
	var passed float64
	if sum := m.Scrub.Summary.Load(); sum.GetPendingReplicas() == 0 {
		passed = float64(sum.GetOldestUnixMs()) / 1000
	}
	s.Gauge("hawser_scrub_passed_timestamp_seconds", "Time since which every local replica has passed the scrub, or 0 if one never has.", passed)
}
