package history

import (
	"bytes"
	"sync/atomic"

	"github.com/hawser-kv/hawser/background"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/space/prefixquota"
)

// Gate enforces the tenants' history quotas on the puts of one server. It is safe for concurrent use.
type Gate struct {
	*prefixquota.Gate
	cluster  *Cluster
	readOnly func() bool
	any      atomic.Bool
	// tenants are those whose quotas it has, and cut is its message to the embedded gate. Only Cut uses them.
	tenants *placementpb.TenantSet
	cut     placementpb.Cut
}

// NewGate returns a gate without quotas. readOnly reports whether another cluster enforces them.
func NewGate(cluster *Cluster, readOnly func() bool) *Gate {
	g := &Gate{cluster: cluster, readOnly: readOnly}
	g.Gate = prefixquota.NewGate(prefixquota.Cluster{Exceeded: g.exceeded})
	return g
}

// HasQuotas reports whether any tenant has a history quota.
func (g *Gate) HasQuotas() bool { return g.any.Load() }

// Cut takes the next cut of the sequencer, after the copy of the auth state has.
func (g *Gate) Cut(cut *placementpb.Cut) {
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

// exceeded decides which tenants are refused. It compacts those that have chosen that, to half of their quota.
func (g *Gate) exceeded(t *background.Task, prefixes [][]byte) []*bool {
	verdicts := make([]*bool, len(prefixes))
	var suspects []*placementpb.Tenant
	position := map[*placementpb.Tenant]int{}
	all, readOnly := g.cluster.Tenants(), g.readOnly()
	for i, prefix := range prefixes {
		verdicts[i] = new(false)
		if from := all.Overlapping(prefix, nil); !readOnly && len(from) > 0 && bytes.Equal(from[0].Prefix, prefix) && from[0].History.GetBytes() > 0 {
			suspects, position[from[0]] = append(suspects, from[0]), i
		}
	}
	decide := func(tenants []*placementpb.Tenant, verdict *bool) {
		for _, tenant := range tenants {
			verdicts[position[tenant]] = verdict
		}
	}
	var results []result
	for _, method := range [...]placementpb.MeasureHistoryRequest_Method{bound, exact} {
		measured, err := g.cluster.survey(t, method, whole(suspects))
		if err != nil {
			decide(suspects, nil)
			return verdicts
		}
		above := suspects[:0]
		results = nil
		for i, tenant := range suspects {
			if measured[i].History > tenant.History.GetBytes() {
				above, results = append(above, tenant), append(results, measured[i])
			}
		}
		suspects = above
	}
	var compacted []*placementpb.Tenant
	var floors []*placementpb.Floor
	for i, tenant := range suspects {
		if tenant.History.GetRefuse() {
			verdicts[position[tenant]] = new(true)
		} else {
			compacted = append(compacted, tenant)
			floors = append(floors, &placementpb.Floor{Tenant: tenant.Id, Revision: leaving(results[i].steps, tenant.History.GetBytes()/2)})
		}
	}
	if len(floors) > 0 && g.cluster.Compact(t, placementpb.Unchecked, floors) != nil {
		decide(compacted, nil)
	}
	return verdicts
}
