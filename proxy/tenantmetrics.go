package proxy

import (
	"strconv"
	"sync"
	"sync/atomic"

	"github.com/prometheus/client_golang/prometheus"
)

var (
	descTenants         = prometheus.NewDesc("hawser_tenants", "Tenants in the cluster.", nil, nil)
	descTenantRequests  = prometheus.NewDesc("hawser_tenant_requests_total", "Gets, puts, deletes and transactions of a tenant on this server.", []string{"tenant_id"}, nil)
	descTenantCompacted = prometheus.NewDesc("hawser_tenant_compacted_revision", "A tenant's compacted revision. Only the sequencer's node exports it.", []string{"tenant_id"}, nil)
)

// tenantMetrics exports at most two series for each existing tenant. It labels them by id, because
// metrics need no login.
type tenantMetrics struct {
	*Config
	// requests maps a tenant's id to an *atomic.Uint64.
	requests sync.Map
}

// count notes a request of a tenant, or with 0 of none.
func (m *tenantMetrics) count(tenant uint64) {
	if tenant == 0 {
		return
	}
	n, ok := m.requests.Load(tenant)
	if !ok {
		// Also here, so that a server which nobody scrapes keeps no counter for ever.
		m.forgetRemoved()
		n, _ = m.requests.LoadOrStore(tenant, new(atomic.Uint64))
	}
	n.(*atomic.Uint64).Add(1)
}

func (m *tenantMetrics) forgetRemoved() {
	m.requests.Range(func(id, _ any) bool {
		if m.Guard.auth.View().Tenants().ByID(id.(uint64)) == nil {
			m.requests.Delete(id)
		}
		return true
	})
}

// Describe sends nothing, because the series come and go with the tenants.
func (*tenantMetrics) Describe(chan<- *prometheus.Desc) {}

// Collect implements prometheus.Collector.
func (m *tenantMetrics) Collect(ch chan<- prometheus.Metric) {
	tenants := m.Guard.auth.View().Tenants()
	scrape(ch).gauge(descTenants, float64(tenants.Len()))
	reports := m.Meta.Leader() == m.MemberID
	for _, t := range tenants.All() {
		id := strconv.FormatUint(t.Id, 10)
		if n, ok := m.requests.Load(t.Id); ok {
			scrape(ch).counter(descTenantRequests, n.(*atomic.Uint64).Load(), id)
		}
		if reports {
			scrape(ch).gauge(descTenantCompacted, float64(m.compactedOf(tenants, t)), id)
		}
	}
}
