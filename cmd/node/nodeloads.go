package node

import (
	"context"

	"github.com/hawser-kv/hawser/placement/leaders"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// NodeLoad says how busy this node is, and what it waits for.
func (c *Core) NodeLoad() *placementpb.NodeLoad {
	used, _ := c.Size()
	free, unreadable := freeForData(c)
	behind, lagging := c.catchUp.Lagging()
	leads := c.Ranges.Leads()
	subscribers, _ := c.Remote.FeedLag()
	for _, r := range leads {
		r.WriteLoad = float32(c.Statistics.Gauge.WriteLoad(r.RangeId))
	}
	return &placementpb.NodeLoad{
		Utilization: utilizationOf(c), LaggingSubscribers: subscribers, DiskGrowth: c.diskTrend.Growth(),
		DiskFreeKnown: unreadable == nil, DiskStalled: c.pulse.Stalled(), ClockSkewMs: new(c.clock.Skew().Milliseconds()),
		CatchingUp: behind, LaggingRanges: lagging, Unreported: unreportedReplicaSets(c),
		StalledReplicas: stalledReplicas(c), CorruptReplicas: c.Ranges.Eraser.Corrupt(), Fence: c.Placement.Fence(),
		Leads: leads, DiskUsed: uint64(used), DiskFree: free, DiskReserve: c.engine.ReserveBytes(), Leaving: c.Ranges.Leaders.Leaving() || unfitToLead(c),
		MaxVersion: uint32(placementpb.MaxVersion), StoredVersion: c.engine.ClusterVersion(), Scrub: c.Integrity.Scrub.Summary.Load(),
	}
}

// Load implements placementpb.NodesServer.
func (s peerServer) Load(_ context.Context, r *placementpb.LoadRequest) (*placementpb.NodeLoad, error) {
	if err := placementpb.CheckCluster(s.core.ClusterID, r.ClusterId); err != nil {
		return nil, err
	}
	return s.core.NodeLoad(), nil
}

// NodeLoads asks all nodes how busy they are. It returns what those say that answer before ctx ends, by their ids.
func (c *Frontend) NodeLoads(ctx context.Context) map[uint64]*placementpb.NodeLoad {
	answered := make(chan leaders.Loads, 1)
	cancel := surveyOf(c).Start(awaitFor, func(loads leaders.Loads) { answered <- loads })
	defer context.AfterFunc(ctx, cancel)()
	return <-answered
}
