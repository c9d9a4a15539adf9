package proxy

import (
	"sync"

	"github.com/prometheus/client_golang/prometheus"
)

// maxClientVersions bounds the values of the label client_api_version, which
// clients choose.
const maxClientVersions = 64

// versions counts the requests of each client version (etcd/X2).
type versions struct {
	vec  *prometheus.CounterVec
	kind string
	mu   sync.RWMutex
	// bound has the counters of the versions seen, at most maxClientVersions;
	// what comes later is counted as "other".
	bound map[string]prometheus.Counter
}

func (v *versions) count(version string) {
	v.mu.RLock()
	c := v.bound[version]
	v.mu.RUnlock()
	if c == nil {
		v.mu.Lock()
		if len(v.bound) >= maxClientVersions {
			version = "other"
		}
		if c = v.bound[version]; c == nil {
			c = v.vec.WithLabelValues(v.kind, version)
			v.bound[version] = c
		}
		v.mu.Unlock()
	}
	c.Inc()
}
