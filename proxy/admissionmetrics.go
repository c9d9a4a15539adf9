package proxy

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/hawser-kv/hawser/proxy/admission"
)

var (
	descLaneWindow    = desc("hawser_admission_window_bytes", "Limit on the estimated cost of the requests in flight.", "lane")
	descLaneInFlight  = desc("hawser_admission_in_flight_bytes", "Estimated cost of the requests in flight.", "lane")
	descLaneWaiting   = desc("hawser_admission_waiting", "Requests that wait for admission.", "lane")
	descLaneAdmitted  = desc("hawser_admission_admitted_total", "Requests that were admitted.", "lane")
	descLaneDelayed   = desc("hawser_admission_delayed_total", "Requests that had to wait for admission.", "lane")
	descLaneRejected  = desc("hawser_admission_rejected_total", "Requests that admission rejected.", "lane")
	descLaneWaited    = desc("hawser_admission_wait_seconds_total", "Time that admitted requests have waited.", "lane")
	descAdmissionHeld = desc("hawser_admission_held_bytes", "Memory of waiting and running requests.")
)

func (c *collector) collectAdmission(out scrape) {
	lanes, held := c.cfg.Admission.Stats()
	for i, s := range lanes {
		lane := admission.Lane(i).String()
		out.gauge(descLaneWindow, float64(s.Window), lane)
		out.gauge(descLaneInFlight, float64(s.InFlight), lane)
		out.gauge(descLaneWaiting, float64(s.Waiting), lane)
		out.counter(descLaneAdmitted, s.Admitted, lane)
		out.counter(descLaneDelayed, s.Delayed, lane)
		out.counter(descLaneRejected, s.Rejected, lane)
		out <- prometheus.MustNewConstMetric(descLaneWaited, prometheus.CounterValue, s.Waited.Seconds(), lane)
	}
	out.gauge(descAdmissionHeld, float64(held))
}
