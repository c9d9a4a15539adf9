package node

import (
	"context"
	"slices"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	metering "github.com/hawser-kv/hawser/internal/tenancy/history"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/space/prefixquota"
)

// tenantHistory is a server's part in measuring and bounding the history of tenants.
type tenantHistory struct {
	*metering.Cluster
	Gate *historyGate
	// Meter is nil on a standalone proxy.
	Meter *metering.Meter
}

// newTenantHistory reaches the replicas as the prefix quotas do.
func newTenantHistory(f *Frontend, replicas prefixquota.Cluster) *tenantHistory {
	h := &tenantHistory{}
	h.Cluster = &metering.Cluster{
		ClusterID: f.ClusterID, NodeID: f.NodeID, Ranges: replicas.Ranges, Query: replicas.Query, Silent: replicas.Silent,
		Tenants: f.tenants, Floors: f.Floors.All, Timeout: f.cfg.Router.RequestTimeout,
		Holds: func() []*placementpb.Hold {
			floor := f.highestFloor()
			return slices.DeleteFunc(slices.Clone(f.Holds.List()), func(h *placementpb.Hold) bool { return h.Revision >= floor })
		},
		Call: func(node uint64, in *placementpb.MeasureHistoryRequest, out *placementpb.MeasureHistoryResponse, timeout time.Duration, done func(error)) func() {
			return f.Keyspace.Ranges.Call(node, placementpb.HistoryMeter_MeasureHistory_FullMethodName, in, out, timeout, done)
		},
		Local: func(ctx context.Context, r *placementpb.MeasureHistoryRequest) *placementpb.MeasureHistoryResponse {
			return h.Meter.Measure(ctx, r)
		},
		Raise: func(permit uint64, floors []*placementpb.Floor, done func(error)) func() {
			request := &placementpb.CompactRequest{Permit: permit, Retention: &placementpb.RaiseFloors{Floors: floors}}
			return f.Router.StartCompactTenants(request, func(res *placementpb.CompactResult, err error) {
				if err == nil {
					_, err = f.Router.CompactOutcome(0, res)
				}
				done(err)
			})
		},
	}
	h.Gate = newHistoryGate(h.Cluster, func() bool { return f.Follow.State().ReadOnly() })
	return h
}

func (f *Frontend) tenants() *placementpb.TenantSet { return f.Auth.View().Tenants() }

func newHistoryMeter(c *Core) *metering.Meter {
	return &metering.Meter{
		Buckets: c.Statistics.Buckets, Scan: c.MVCC.Sizes.Scan,
		Ready: func(s *placementpb.HistorySpan) bool {
			return c.canMeasure(&adminpb.MeasurePiece{RangeId: s.RangeId, Epoch: s.Epoch, Start: s.Start, End: s.End, Resolve: s.Resolve})
		},
		Replacements: func() int64 { return c.Ranges.Readers.Replacements() },
	}
}

// historyServer implements placementpb.HistoryMeterServer.
type historyServer struct {
	placementpb.UnimplementedHistoryMeterServer
	core *Core
}

func (s historyServer) MeasureHistory(ctx context.Context, r *placementpb.MeasureHistoryRequest) (*placementpb.MeasureHistoryResponse, error) {
	if r.ClusterId != s.core.ClusterID {
		return nil, status.Errorf(codes.FailedPrecondition, "this node belongs to cluster %x, not %x", s.core.ClusterID, r.ClusterId)
	}
	return s.core.Policy.History.Meter.Measure(ctx, r), nil
}
