package proxy

import (
	"github.com/hawser-kv/hawser/internal/logging"
	"github.com/hawser-kv/hawser/proxy/admission"
)

func (c *Config) collectAdmission(out logging.Samples) {
	lanes, held := c.Admission.Stats()
	for i, s := range lanes {
		lane := admission.Lane(i).String()
		out.Gauge("hawser_admission_window_bytes", "Limit on the estimated cost of the requests in flight.", float64(s.Window), "lane", lane)
		out.Gauge("hawser_admission_in_flight_bytes", "Estimated cost of the requests in flight.", float64(s.InFlight), "lane", lane)
		out.Gauge("hawser_admission_waiting", "Requests that wait for admission.", float64(s.Waiting), "lane", lane)
		out.Counter("hawser_admission_admitted_total", "Requests that were admitted.", float64(s.Admitted), "lane", lane)
		out.Counter("hawser_admission_delayed_total", "Requests that had to wait for admission.", float64(s.Delayed), "lane", lane)
		out.Counter("hawser_admission_rejected_total", "Requests that admission rejected.", float64(s.Rejected), "lane", lane)
		out.Counter("hawser_admission_wait_seconds_total", "Time that admitted requests have waited.", s.Waited.Seconds(), "lane", lane)
	}
	out.Gauge("hawser_admission_held_bytes", "Memory of waiting and running requests.", float64(held))
}
