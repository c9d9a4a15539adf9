package embed

import (
	"fmt"
	"strings"
	"sync"

	"github.com/prometheus/client_golang/prometheus"
)

// serverMetrics collects a node's metrics, except those of the process, which the program has itself.
type serverMetrics struct {
	// own is fixed, because a registry finds a collector by its descriptions.
	own       []*prometheus.Desc
	ofProcess map[*prometheus.Desc]bool
	mu        struct {
		sync.RWMutex
		// all is nil once the node stops: a scrape must not read a closed engine.
		all prometheus.Collector
	}
}

// register adds a node's metrics to r. unregister waits for scrapes in progress.
func register(r prometheus.Registerer, all prometheus.Collector) (unregister func(), _ error) {
	m := &serverMetrics{ofProcess: make(map[*prometheus.Desc]bool)}
	m.mu.all = all
	for d := range produced(all.Describe) {
		// A description has no accessor for its name.
		if text := d.String(); strings.Contains(text, `fqName: "go_`) || strings.Contains(text, `fqName: "process_`) {
			m.ofProcess[d] = true
		} else {
			m.own = append(m.own, d)
		}
	}
	if err := r.Register(m); err != nil {
		return nil, fmt.Errorf("register the metrics: %w; wrap the Registerer with a prefix, or with a label for each server", err)
	}
	return func() {
		r.Unregister(m)
		m.mu.Lock()
		defer m.mu.Unlock()
		m.mu.all = nil
	}, nil
}

func (m *serverMetrics) Describe(out chan<- *prometheus.Desc) {
	for _, d := range m.own {
		out <- d
	}
}

func (m *serverMetrics) Collect(out chan<- prometheus.Metric) {
	m.mu.RLock()
	defer m.mu.RUnlock()
	if m.mu.all == nil {
		return
	}
	for metric := range produced(m.mu.all.Collect) {
		if !m.ofProcess[metric.Desc()] {
			out <- metric
		}
	}
}

// produced returns what produce sends. The caller must receive all of it.
func produced[T any](produce func(chan<- T)) <-chan T {
	values := make(chan T)
	go func() {
		defer close(values)
		produce(values)
	}()
	return values
}
