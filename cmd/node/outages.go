package node

import (
	"cmp"
	"context"
	"slices"
	"strconv"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/hawser-kv/hawser/internal/availability"
	"github.com/hawser-kv/hawser/internal/logging"
	"github.com/hawser-kv/hawser/placement/leaders"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// monitorConfig returns what members and standalone proxies share of the monitor of outages.
func monitorConfig(f *Frontend) availability.MonitorConfig {
	return availability.MonitorConfig{
		NodeID: f.NodeID, ElectionTimeout: f.cfg.electionTimeout(), Logger: f.log,
		Sequencer: func() (uint64, bool) { return f.Meta.Leader(), hearsSequencer(f) },
		HasPeers:  func() bool { return true },
		Excuse:    func([]uint64) {},
		// Only the meta voters survey a large cluster at the full rate.
		Restraint: func() int {
			if _, votes := f.Meta.ReplicaOf(f.NodeID); votes {
				return 1
			}
			return max(1, len(f.Members.Known())/placementpb.MaxMetaVoters)
		},
		Impaired: func() bool {
			return slices.ContainsFunc(f.Alarms.Raised(), func(a *pb.AlarmMember) bool { return a.Alarm == pb.AlarmType_CORRUPT }) ||
				slices.ContainsFunc(f.Members.Known(), func(n *placementpb.Node) bool { return n.NodeId != f.NodeID && f.Keyspace.Ranges.Unreachable(n.NodeId) })
		},
		Waiting: func() bool { return len(f.Frontier.Stalled(f.cfg.ElectionTicks)) > 0 },
		Survey: func(timeout time.Duration, done func(availability.Survey)) func() {
			return surveyOf(f).Start(timeout, func(loads leaders.Loads) {
				s := availability.Survey{Members: f.Members.List(), MetaVoters: f.Meta.VoterNodes(), Loads: loads}
				if d := f.Router.Directory(); d != nil {
					s.Ranges = d.All()
				}
				done(s)
			})
		},
		Ask: func(node uint64, timeout time.Duration, done func(*placementpb.OutagesResponse, error)) func() {
			req, resp := &placementpb.OutagesRequest{ClusterId: f.ClusterID, NodeId: f.NodeID}, &placementpb.OutagesResponse{}
			return f.Keyspace.Ranges.Call(node, placementpb.Availability_Outages_FullMethodName, req, resp, timeout, func(err error) { done(resp, err) })
		},
	}
}

// newMemberOutages makes a member's monitor, which also looks after its replicas.
func newMemberOutages(c *Core, f *Frontend) *availability.Monitor {
	cfg := monitorConfig(f)
	watchesWait := cfg.Waiting
	cfg.Waiting = func() bool { return c.catchUp.Waiting() || watchesWait() }
	cfg.HasPeers = func() bool { return !c.Members.Alone() && len(c.Admission.Awaited()) == 0 }
	cfg.Excuse = c.catchUp.Excuse
	return availability.NewMonitor(cfg)
}

// hearsSequencer reports whether a sequencer has sent a cut, and still answers.
func hearsSequencer(f *Frontend) bool {
	return f.Router.Directory() != nil && f.Meta.contact.WhenLost().Err() == nil
}

// stalledReplicas returns the positions of the replicas that wait, ascending by range. Without a
// sequencer no cut says what to wait for, so the ranges that a fence may depend on are included.
func stalledReplicas(c *Core) (positions []*placementpb.StalledReplica) {
	ranges := c.catchUp.Stalled()
	if !hearsSequencer(c.Frontend) {
		ranges = append(ranges, c.Placement.FastRanges()...)
	}
	slices.SortFunc(ranges, func(a, b *rangepb.RangeDescriptor) int {
		return cmp.Or(cmp.Compare(a.RangeId, b.RangeId), cmp.Compare(b.Epoch, a.Epoch))
	})
	for _, d := range slices.CompactFunc(ranges, func(a, b *rangepb.RangeDescriptor) bool { return a.RangeId == b.RangeId }) {
		epoch, resolved := readiness{c}.Replica(d)
		positions = append(positions, &placementpb.StalledReplica{RangeId: d.RangeId, Epoch: epoch, Resolved: resolved})
	}
	return positions
}

// unreportedReplicaSets returns the descriptors of local replicas that are ahead of the directory,
// ascending by id. Such a replica need not be stalled, because it may have all of the range's writes.
func unreportedReplicaSets(c *Core) (newer []*rangepb.RangeDescriptor) {
	var recorded []*rangepb.RangeDescriptor
	if d := c.Router.Directory(); d != nil {
		recorded = d.All()
	}
	if !hearsSequencer(c.Frontend) {
		recorded = slices.Concat(recorded, c.Placement.FastRanges())
	}
	for _, d := range recorded {
		if own := c.Ranges.Readers.Known(d.RangeId); own.GetEpoch() == d.Epoch && own.GetReplicaSetVersion() > d.ReplicaSetVersion {
			newer = append(newer, own)
		}
	}
	slices.SortFunc(newer, func(a, b *rangepb.RangeDescriptor) int { return cmp.Compare(a.RangeId, b.RangeId) })
	return slices.Compact(newer)
}

// Stalled returns why this server cannot advance its watches, or nil. It leaves out the ranges
// without a quorum, which no other server could advance either.
func (f *Frontend) Stalled() error {
	w := f.watchdog()
	w.Stalled = func(ticks int) []rangepb.Span {
		return slices.DeleteFunc(f.Frontier.Stalled(ticks), func(s rangepb.Span) bool {
			d := f.Router.Directory()
			return d != nil && f.Outages.Unavailable(d.Lookup(s.Start).GetRangeId())
		})
	}
	_, err := w.Check()
	return err
}

// AnswerOutages serves placementpb.AvailabilityServer's Outages. Its error is a gRPC status.
func (f *Frontend) AnswerOutages(r *placementpb.OutagesRequest) (*placementpb.OutagesResponse, error) {
	if err := placementpb.CheckCluster(f.ClusterID, r.ClusterId); err != nil {
		return nil, err
	}
	if resp := f.Outages.Answer(r.NodeId); resp != nil {
		return resp, nil
	}
	return nil, status.Error(codes.Unavailable, "this node has no recent survey of the members")
}

// Outages implements placementpb.AvailabilityServer.
func (s peerServer) Outages(_ context.Context, r *placementpb.OutagesRequest) (*placementpb.OutagesResponse, error) {
	return s.core.AnswerOutages(r)
}

// outageRangeSeries is how many ranges of each outage have a series.
const outageRangeSeries = 10

// collectOutages exports the outages that a server has found. It needs no sequencer.
func (f *Frontend) collectOutages(s logging.Samples) {
	active := make(map[availability.Reason]bool)
	for _, o := range f.Outages.Outages() {
		active[o.Reason] = true
		for _, id := range o.Ranges[:min(len(o.Ranges), outageRangeSeries)] {
			s.Gauge("hawser_outage_range", "1 for each range that an outage affects, for at most ten ranges.", 1, "reason", string(o.Reason), "range", strconv.FormatUint(id, 10))
		}
	}
	for _, reason := range availability.Reasons() {
		s.Flag("hawser_outage", "1 while this server finds the cluster, or some ranges, unavailable for the reason.", active[reason], "reason", string(reason))
	}
}
