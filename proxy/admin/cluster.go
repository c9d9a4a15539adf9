package admin

import (
	"context"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/hawser-kv/hawser/internal/tenancy/history"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proxy/router"
)

// cluster is this server's way to the rest of the cluster, which most services share. Config
// describes the fields.
type cluster struct {
	clusterID, memberID uint64
	requestTimeout      time.Duration
	draining            <-chan struct{}

	access         Access
	router         Router
	replicas       Replicas
	members        Members
	placement      Placement
	clusterVersion ClusterVersion
	now            func() time.Time
	leader         func() uint64
	history        *history.Cluster
	nodeLoads      func(context.Context) map[uint64]*placementpb.NodeLoad
	ext            extensions
}

func (s *cluster) directory() (*router.Directory, error) {
	if d := s.router.Directory(); d != nil {
		return d, nil
	}
	return nil, status.Error(codes.Unavailable, "hawser: the directory of ranges is not known yet")
}

// answerTimeout is how long the other nodes are waited for if the caller names no end.
const answerTimeout = 2 * time.Second

// loads asks all nodes how busy they are. One that hangs is waited for half of the time that
// the caller has.
func (s *cluster) loads(ctx context.Context) map[uint64]*placementpb.NodeLoad {
	if s.nodeLoads == nil {
		return nil
	}
	ctx, cancel := halfDeadline(ctx)
	defer cancel()
	return s.nodeLoads(ctx)
}

// nodeList returns the members as this server knows them, or nil.
func (s *cluster) nodeList() *placementpb.NodeList {
	if s.placement == nil {
		return nil
	}
	return s.placement.Nodes()
}

// hasPlanner reports whether this server has ever reached the sequencer, which runs the planner.
func (s *cluster) hasPlanner() bool {
	return s.placement != nil && (s.clusterVersion == nil || s.clusterVersion.Current() != 0)
}

// halfDeadline bounds a call whose answer is optional, so that there is time to respond without it.
func halfDeadline(ctx context.Context) (context.Context, context.CancelFunc) {
	if end, ok := ctx.Deadline(); ok {
		return context.WithTimeout(ctx, time.Until(end)/2)
	}
	return context.WithTimeout(ctx, answerTimeout)
}
