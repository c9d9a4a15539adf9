package node

import (
	"time"

	"github.com/hawser-kv/hawser/internal/logging"
	"github.com/hawser-kv/hawser/proxy/auth"
)

// Clocks returns this server's own clock, and its conversions to the cluster's times.
func (f *Frontend) Clocks() auth.Clocks {
	return auth.Clocks{Now: f.cfg.Now, Steady: f.clock.Steady, Date: f.clock.Date}
}

// collectClock exports the skew of the server's clock.
func (s *session) collectClock(out logging.Samples) {
	out.Gauge("hawser_clock_skew_seconds", "How far this server's wall clock is ahead of the cluster's date. Negative if it is behind.", s.clock.Skew().Round(time.Millisecond).Seconds())
}
