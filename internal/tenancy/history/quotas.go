package history

import (
	"bytes"

	"github.com/hawser-kv/hawser/background"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// Exceeded decides which of the tenants with these prefixes are refused; nil is no decision. It compacts those that have
// chosen that, to half of their quota. readOnly says that another cluster enforces the quotas.
func (c *Cluster) Exceeded(t *background.Task, prefixes [][]byte, readOnly bool) []*bool {
	verdicts := make([]*bool, len(prefixes))
	var suspects []*placementpb.Tenant
	position := map[*placementpb.Tenant]int{}
	all := c.Tenants()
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
		measured, err := c.survey(t, method, whole(suspects))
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
	if len(floors) > 0 && c.Compact(t, placementpb.Unchecked, floors) != nil {
		decide(compacted, nil)
	}
	return verdicts
}
