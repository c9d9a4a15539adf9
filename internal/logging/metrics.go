package logging

import "github.com/prometheus/client_golang/prometheus"

// Collector is a prometheus.Collector that reads its series at each scrape, and names each beside its value.
type Collector func(Samples)

// Describe sends nothing, because many series come and go.
func (Collector) Describe(chan<- *prometheus.Desc) {}

// Collect implements prometheus.Collector.
func (c Collector) Collect(metrics chan<- prometheus.Metric) { c(metrics) }

// Samples takes the values of a Collector. Its methods take labels as pairs of a name and a value, and leave out a
// series with a value that is not UTF-8.
type Samples chan<- prometheus.Metric

// Gauge sends a gauge.
func (s Samples) Gauge(name, help string, value float64, labels ...string) {
	s.send(prometheus.GaugeValue, name, help, value, labels)
}

// Counter sends a counter.
func (s Samples) Counter(name, help string, value float64, labels ...string) {
	s.send(prometheus.CounterValue, name, help, value, labels)
}

// Flag sends a gauge of 1 or 0.
func (s Samples) Flag(name, help string, set bool, labels ...string) {
	value := 0.0
	if set {
		value = 1
	}
	s.Gauge(name, help, value, labels...)
}

func (s Samples) send(kind prometheus.ValueType, name, help string, value float64, labels []string) {
	var names, values []string
	for i := 0; i < len(labels); i += 2 {
		names, values = append(names, labels[i]), append(values, labels[i+1])
	}
	if m, err := prometheus.NewConstMetric(prometheus.NewDesc(name, help, names, nil), kind, value, values...); err == nil {
		s <- m
	}
}
