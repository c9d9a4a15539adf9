package proxy

import (
	"context"
	"time"

	"github.com/hawser-kv/hawser/internal/feature"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// memberGate answers membership requests in place of a sequencer of an earlier release, which
// would ignore them.
type memberGate struct {
	known     Members
	version   VersionGate
	meta      Meta
	nodeLoads func(context.Context) map[uint64]*placementpb.NodeLoad
}

// gateTimeout bounds the wait for members that hang; the sequencer then decides.
const gateTimeout = time.Second

func gatedMembers(c *Config) Members {
	if c.ClusterVersion == nil || c.NodeLoads == nil {
		return c.Members
	}
	return memberGate{c.Members, c.ClusterVersion, c.Meta, c.NodeLoads}
}

// Members implements Members.
func (g memberGate) Members(ctx context.Context, linearizable bool) ([]Member, error) {
	return g.known.Members(ctx, linearizable)
}

// IsLearner implements Members.
func (g memberGate) IsLearner() bool { return g.known.IsLearner() }

// Change implements Members.
func (g memberGate) Change(ctx context.Context, r *placementpb.MemberRequest) (*placementpb.MemberResult, error) {
	if feature.MemberChanges.In(g.version.Current()) {
		return g.known.Change(ctx, r)
	}
	asking, cancel := context.WithTimeout(ctx, gateTimeout)
	defer cancel()
	loads := g.nodeLoads(asking)
	old := func(id uint64) bool {
		return loads[id] != nil && !feature.MemberChanges.In(placementpb.VersionOf(loads[id].MaxVersion))
	}
	if !old(g.meta.Leader()) {
		return g.known.Change(ctx, r)
	}
	if r.Action == placementpb.MemberRequest_ACTION_LIST_JOBS {
		return &placementpb.MemberResult{}, nil // version 1 has none
	}
	members, err := g.known.Members(ctx, false)
	if err != nil {
		return nil, err
	}
	result := &placementpb.MemberResult{Refused: true, Reason: placementpb.RefusalReason_REFUSAL_REASON_CLUSTER_VERSION}
	for _, m := range members {
		if old(m.ID) {
			result.Blockers = append(result.Blockers, &placementpb.UpgradeBlocker{
				NodeId: m.ID, Name: m.Name, Obstacle: placementpb.UpgradeObstacle_UPGRADE_OBSTACLE_OLD_RELEASE})
		}
	}
	return result, nil
}
