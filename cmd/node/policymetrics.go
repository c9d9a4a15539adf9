package node

import (
	"strconv"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/hawser-kv/hawser/proxy/userlimit"
)

var (
	descQuotaLimit = prometheus.NewDesc("hawser_prefix_quota_limit", "A prefix's quota of bytes or keys.", []string{"prefix", "resource"}, nil)
	descQuotaUsed  = prometheus.NewDesc("hawser_prefix_quota_used", "Live bytes or keys of a prefix that has a quota.", []string{"prefix", "resource"}, nil)

	descQuotaRejected = prometheus.NewDesc("hawser_prefix_quota_rejected_total", "Requests that this server rejected for a prefix's quota.", []string{"prefix"}, nil)
	descLimitRejected = prometheus.NewDesc("hawser_user_limit_rejected_total", "Requests that this server rejected for a user's limit.", []string{"limit"}, nil)
)

// policyCollector exports the use of quotas, and rejections. It names no users or prefixes, because
// metrics need no login.
type policyCollector struct{ policy *policy }

// Describe sends nothing, because the series come and go with the quotas.
func (policyCollector) Describe(chan<- *prometheus.Desc) {}

// Collect implements prometheus.Collector.
func (c policyCollector) Collect(ch chan<- prometheus.Metric) {
	for kind := range userlimit.Kinds {
		ch <- prometheus.MustNewConstMetric(descLimitRejected, prometheus.CounterValue, float64(c.policy.Limiter.Rejected(kind)), kind.String())
	}
	reports := c.policy.reports()
	tenantIDs := make(map[string]uint64)
	for _, t := range c.policy.front.Auth.View().Tenants().All() {
		tenantIDs[string(t.Prefix)] = t.Id
	}
	others := 0
	for _, s := range c.policy.Gate.Known() {
		// A hash of the prefix would confirm a guess, so quotas other than a tenant's are numbered.
		id, ofTenant := tenantIDs[string(s.Prefix)]
		prefix := "tenant-" + strconv.FormatUint(id, 10)
		if !ofTenant {
			others++
			prefix = "quota-" + strconv.Itoa(others)
		}
		if s.Rejected > 0 {
			ch <- prometheus.MustNewConstMetric(descQuotaRejected, prometheus.CounterValue, float64(s.Rejected), prefix)
		}
		resource := func(name string, limit, used int64) {
			if limit > 0 {
				ch <- prometheus.MustNewConstMetric(descQuotaLimit, prometheus.GaugeValue, float64(limit), prefix, name)
			}
			if s.Measured {
				ch <- prometheus.MustNewConstMetric(descQuotaUsed, prometheus.GaugeValue, float64(used), prefix, name)
			}
		}
		if reports {
			resource("bytes", s.Quota.Bytes, s.Used.Bytes)
			resource("keys", s.Quota.Keys, s.Used.Keys)
		}
	}
}
