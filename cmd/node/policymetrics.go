package node

import (
	"strconv"

	"github.com/hawser-kv/hawser/internal/logging"
	"github.com/hawser-kv/hawser/proxy/admission"
)

// collect exports the use of quotas, and rejections. It names no users or prefixes, because
// metrics need no login.
func (p *policy) collect(out logging.Samples) {
	for kind := range admission.LimitKinds {
		out.Counter("hawser_user_limit_rejected_total", "Requests that this server rejected for a user's limit.", float64(p.Limiter.Rejected(kind)), "limit", kind.String())
	}
	reports := p.front.leads() // Only the sequencer's node exports the use.
	tenantIDs := make(map[string]uint64)
	for _, t := range p.front.tenants().All() {
		tenantIDs[string(t.Prefix)] = t.Id
	}
	others := 0
	for _, s := range p.Gate.Known() {
		// A hash of the prefix would confirm a guess, so quotas other than a tenant's are numbered.
		id, ofTenant := tenantIDs[string(s.Prefix)]
		prefix := "tenant-" + strconv.FormatUint(id, 10)
		if !ofTenant {
			others++
			prefix = "quota-" + strconv.Itoa(others)
		}
		if s.Rejected > 0 {
			out.Counter("hawser_prefix_quota_rejected_total", "Requests that this server rejected for a prefix's quota.", float64(s.Rejected), "prefix", prefix)
		}
		resource := func(name string, limit, used int64) {
			if limit > 0 {
				out.Gauge("hawser_prefix_quota_limit", "A prefix's quota of bytes or keys.", float64(limit), "prefix", prefix, "resource", name)
			}
			if s.Measured {
				out.Gauge("hawser_prefix_quota_used", "Live bytes or keys of a prefix that has a quota.", float64(used), "prefix", prefix, "resource", name)
			}
		}
		if reports {
			resource("bytes", s.Quota.Bytes, s.Used.Bytes)
			resource("keys", s.Quota.Keys, s.Used.Keys)
		}
	}
}
