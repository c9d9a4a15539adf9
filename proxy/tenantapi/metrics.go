package tenantapi

import (
	"strconv"
	"sync"
	"sync/atomic"

	"github.com/hawser-kv/hawser/internal/logging"
	"github.com/hawser-kv/hawser/proxy"
)

// metrics exports at most two series for each existing tenant. It labels them by id, because
// metrics need no login.
type metrics struct {
	*proxy.Config
	// requests maps a tenant's id to an *atomic.Uint64.
	requests sync.Map
}

// count notes a request of a tenant, or with 0 of none.
func (m *metrics) count(tenant uint64) {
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

func (m *metrics) forgetRemoved() {
	for id := range m.requests.Range {
		if m.Guard.View().Tenants().ByID(id.(uint64)) == nil {
			m.requests.Delete(id)
		}
	}
}

func (m *metrics) collect(out logging.Samples) {
	tenants := m.Guard.View().Tenants()
	out.Gauge("hawser_tenants", "Tenants in the cluster.", float64(tenants.Len()))
	reports := m.Meta.Leader() == m.MemberID
	for _, t := range tenants.All() {
		id := strconv.FormatUint(t.Id, 10)
		if n, ok := m.requests.Load(t.Id); ok {
			out.Counter("hawser_tenant_requests_total", "Gets, puts, deletes and transactions of a tenant on this server.", float64(n.(*atomic.Uint64).Load()), "tenant_id", id)
		}
		if reports {
			out.Gauge("hawser_tenant_compacted_revision", "A tenant's compacted revision. Only the sequencer's node exports it.", float64(compactedOf(m.Config, tenants, t)), "tenant_id", id)
		}
	}
}
