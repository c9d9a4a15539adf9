package usage

import (
	"bytes"
	"math"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// Exceeded decides which of the tenants with these prefixes are refused. Such a tenant uses more than any
// quota, and the others nothing; nil is no decision. It compacts those that have chosen that, to half of their quota.
func (c *Cluster) Exceeded(t *background.Task, targets []Target) []*Use {
	verdicts := make([]*Use, len(targets))
	var suspects []*placementpb.Tenant
	position := map[*placementpb.Tenant]int{}
	all, readOnly := c.Tenants(), c.ReadOnly()
	for i, target := range targets {
		verdicts[i] = &Use{}
		if from := all.Overlapping(target.Prefix, nil); !readOnly && len(from) > 0 && bytes.Equal(from[0].Prefix, target.Prefix) && from[0].History.GetBytes() > 0 {
			suspects, position[from[0]] = append(suspects, from[0]), i
		}
	}
	postpone := func(tenants []*placementpb.Tenant) {
		for _, tenant := range tenants {
			verdicts[position[tenant]] = nil
		}
	}
	var results []Result
	for _, method := range [...]placementpb.MeasureHistoryRequest_Method{bound, exact} {
		measured, err := c.survey(t, method, whole(suspects))
		if err != nil {
			postpone(suspects)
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
			verdicts[position[tenant]].Bytes = math.MaxInt64 / 2
		} else {
			compacted = append(compacted, tenant)
			floors = append(floors, &placementpb.Floor{Tenant: tenant.Id, Revision: leaving(results[i].steps, tenant.History.GetBytes()/2)})
		}
	}
	if len(floors) > 0 && c.Compact(t, placementpb.Unchecked, floors) != nil {
		postpone(compacted)
	}
	return verdicts
}
