package node

import (
	"slices"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/internal/usage"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// newMeters returns a server's way to the meters of all members. It needs the keyspace.
func newMeters(f *Frontend) *usage.Cluster {
	return &usage.Cluster{
		Survey: usage.Survey{
			ClusterID: f.ClusterID, NodeID: f.NodeID,
			Ranges: func(span rangepb.Span) (ranges []*rangepb.RangeDescriptor) {
				if directory := f.Router.Directory(); directory != nil {
					for _, piece := range directory.Pieces([]mvcc.Access{{Start: span.Start, End: span.End}}) {
						ranges = append(ranges, directory.ByID(piece.RangeID))
					}
				}
				return ranges
			},
			Query: func(ranges []*placementpb.RangeEpoch, done func(*placementpb.QueryAnswer, error)) func() {
				return f.Client.Query(placementpb.Unchecked, ranges, done)
			},
			Call: f.Keyspace.Ranges.Call, Silent: f.Keyspace.Ranges.Silent,
		},
		Tenants: f.tenants, Floors: f.Floors.All,
		ReadOnly: func() bool { return f.Follow.State().ReadOnly() },
		Holds: func() []*placementpb.Hold {
			floor := f.highestFloor()
			return slices.DeleteFunc(slices.Clone(f.Holds.List()), func(h *placementpb.Hold) bool { return h.Revision >= floor })
		},
		Raise: func(t *background.Task, permit uint64, floors []*placementpb.Floor) error {
			request := &placementpb.CompactRequest{Permit: permit, Retention: &placementpb.RaiseFloors{Floors: floors}}
			return background.AwaitErr(t, f.cfg.Router.RequestTimeout, func(done func(error)) func() { return f.Router.StartCompact(request, done) })
		},
	}
}

func (s *session) tenants() *placementpb.TenantSet { return s.Auth.View().Tenants() }

// newMeter returns the meter of a node's replicas.
func newMeter(c *Core) *usage.Meter {
	return &usage.Meter{
		ClusterID: c.ClusterID, Buckets: c.Statistics.Monitor, View: c.MVCC.View, Scan: c.MVCC.ScanSizes,
		Replacements: func() int64 { return c.Ranges.Readers.Replacements() },
		// After a split, the span may take two replicas.
		Resolved: func(rangeID, epoch uint64, span rangepb.Span) (int64, bool) {
			readers := c.Ranges.Readers
			d := readers.Descriptor(rangeID)
			resolved, _ := readers.Resolved(rangeID)
			return resolved, d != nil && d.Epoch >= epoch && !c.Ranges.Damaged.Has(rangeID) && readers.Have([]rangepb.Span{span})
		},
	}
}
