package proxy

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/hawser-kv/hawser/proxy/admission"
)

// laneMetrics are the metrics of each lane of admission.
var laneMetrics = []struct {
	desc  *prometheus.Desc
	kind  prometheus.ValueType
	value func(admission.LaneStats) float64
}{
	{laneDesc("hawser_admission_window_bytes", "Limit on the estimated cost of the requests in flight."), prometheus.GaugeValue,
		func(s admission.LaneStats) float64 { return float64(s.Window) }},
	{laneDesc("hawser_admission_in_flight_bytes", "Estimated cost of the requests in flight."), prometheus.GaugeValue,
		func(s admission.LaneStats) float64 { return float64(s.InFlight) }},
	{laneDesc("hawser_admission_waiting", "Requests that wait for admission."), prometheus.GaugeValue,
		func(s admission.LaneStats) float64 { return float64(s.Waiting) }},
	{laneDesc("hawser_admission_admitted_total", "Requests that were admitted."), prometheus.CounterValue,
		func(s admission.LaneStats) float64 { return float64(s.Admitted) }},
	{laneDesc("hawser_admission_delayed_total", "Requests that had to wait for admission."), prometheus.CounterValue,
		func(s admission.LaneStats) float64 { return float64(s.Delayed) }},
	{laneDesc("hawser_admission_rejected_total", "Requests that admission rejected."), prometheus.CounterValue,
		func(s admission.LaneStats) float64 { return float64(s.Rejected) }},
	{laneDesc("hawser_admission_wait_seconds_total", "Time that admitted requests have waited."), prometheus.CounterValue,
		func(s admission.LaneStats) float64 { return s.Waited.Seconds() }},
}

var admissionHeldDesc = prometheus.NewDesc("hawser_admission_held_bytes", "Memory of waiting and running requests.", nil, nil)

func laneDesc(name, help string) *prometheus.Desc {
	return prometheus.NewDesc(name, help, []string{"lane"}, nil)
}

type admissionCollector struct{ of *admission.Controller }

func (c admissionCollector) Describe(ch chan<- *prometheus.Desc) { prometheus.DescribeByCollect(c, ch) }

func (c admissionCollector) Collect(ch chan<- prometheus.Metric) {
	stats, held := c.of.Stats()
	for _, lane := range admission.Lanes {
		for _, m := range laneMetrics {
			ch <- prometheus.MustNewConstMetric(m.desc, m.kind, m.value(stats[lane]), lane.String())
		}
	}
	ch <- prometheus.MustNewConstMetric(admissionHeldDesc, prometheus.GaugeValue, float64(held))
}
