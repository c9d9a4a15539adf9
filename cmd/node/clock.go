package node

import (
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/hawser-kv/hawser/internal/clock"
	"github.com/hawser-kv/hawser/proxy/auth"
)

// Clocks returns this server's own clock, and its conversions to the cluster's times.
func (f *Frontend) Clocks() auth.Clocks {
	return auth.Clocks{Now: f.cfg.Now, Steady: f.clock.Steady, Date: f.clock.Date}
}

// tokenClocksOf is Frontend.Clocks for a process that will have its frontend before the first login.
func tokenClocksOf(n *process) auth.Clocks {
	return auth.Clocks{
		Now:    func() time.Time { return n.front.cfg.Now() },
		Steady: func(now time.Time) (int64, time.Duration) { return n.front.clock.Steady(now) },
		Date:   func(now time.Time) time.Time { return n.front.clock.Date(now) },
	}
}

func clockSkewGauge(clock *clock.Clock) prometheus.Collector {
	return prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "hawser_clock_skew_seconds",
		Help: "How far this server's wall clock is ahead of the cluster's date. Negative if it is behind.",
	}, func() float64 { return clock.Skew().Round(time.Millisecond).Seconds() })
}
