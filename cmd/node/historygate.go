package node

import (
	"sync/atomic"

	"github.com/hawser-kv/hawser/background"
	metering "github.com/hawser-kv/hawser/internal/tenancy/history"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/space/prefixquota"
)

// historyGate enforces the tenants' history quotas on the puts of one server. It is safe for concurrent use.
type historyGate struct {
	*prefixquota.Gate
	cluster *metering.Cluster
	any     atomic.Bool
	// tenants are those whose quotas it has, and cut is its message to the embedded gate. Only Cut uses them.
	tenants *placementpb.TenantSet
	cut     placementpb.Cut
}

// newHistoryGate returns a gate without quotas. readOnly reports whether another cluster enforces them.
func newHistoryGate(cluster *metering.Cluster, readOnly func() bool) *historyGate {
	exceeded := func(t *background.Task, prefixes [][]byte) []*bool { return cluster.Exceeded(t, prefixes, readOnly()) }
	return &historyGate{Gate: prefixquota.NewGate(prefixquota.Cluster{Exceeded: exceeded}), cluster: cluster}
}

// HasQuotas reports whether any tenant has a history quota.
func (g *historyGate) HasQuotas() bool { return g.any.Load() }

// Cut takes the next cut of the sequencer, after the copy of the auth state has.
func (g *historyGate) Cut(cut *placementpb.Cut) {
	g.cut.Revision, g.cut.Policy = cut.Revision, nil
	if tenants := g.cluster.Tenants(); tenants != g.tenants {
		g.tenants, g.cut.Policy = tenants, &placementpb.Policy{}
		for _, t := range tenants.All() {
			if t.History.GetBytes() > 0 {
				g.cut.Policy.Quotas = append(g.cut.Policy.Quotas, &placementpb.PrefixQuota{Prefix: t.Prefix, Bytes: t.History.Bytes})
			}
		}
		g.any.Store(len(g.cut.Policy.Quotas) > 0)
	}
	g.Gate.Cut(&g.cut)
}
