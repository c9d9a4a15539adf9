package tenantcopy

import (
	"github.com/hawser-kv/hawser/background"
	"github.com/hawser-kv/hawser/follow/ingest"
	"github.com/hawser-kv/hawser/follow/load"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// embeddedCopy embeds a Copy without an exported field.
type embeddedCopy = Copy

// releasedCopy has the methods that 0.6.0 exposed through follow.NewTenants.
type releasedCopy struct{ *embeddedCopy }

// NewCopy is New as 0.6.0 offered it. The copy knows no later state than taken.
func (n *Node) NewCopy(state *ingest.Cluster, taken *placementpb.FollowState, onFailure func(error)) *releasedCopy {
	known := func() *placementpb.FollowState { return taken }
	return &releasedCopy{New(n, state, known, taken, onFailure)}
}

// Load is Copy.Load at the operator's request.
func (c *releasedCopy) Load(t *background.Task, s *load.Snapshot, opts load.Options) error {
	return c.embeddedCopy.Load(t, s, opts, Circumstances{})
}

// Compact does nothing, because the tenant has its own history and retention.
func (*releasedCopy) Compact(*background.Task, int64) error { return nil }
