package proxy

import (
	"context"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// Readiness tells whether the votes of this node's replicas can count. Reads do not show that,
// because other nodes serve them meanwhile. Safe for concurrent use.
type Readiness interface {
	// Await returns nil once the local replicas have applied a revision, except in ranges that lack
	// a quorum for another reason than this node. It returns ErrCatchingUp if that takes more than
	// a moment.
	Await(ctx context.Context, revision int64) error
	// Status returns the Raft indexes to report beside a revision, and whether the node is behind.
	Status(ctx context.Context, revision int64) (index, applied uint64, behind bool)
}

// ErrCatchingUp is how a node that is behind fails health checks.
var ErrCatchingUp = status.Error(codes.Unavailable, "hawser: this member is catching up; do not stop another member yet")

// IsHealthProbe reports whether a request is the read of `etcdctl endpoint health`.
func IsHealthProbe(r *pb.RangeRequest) bool {
	return string(r.Key) == "health" && len(r.RangeEnd) == 0 && !r.Serializable && r.Revision <= 0
}

// awaitCaughtUp precedes the permission check, because etcdctl takes a denial for good health.
func (s *kvServer) awaitCaughtUp(ctx context.Context) error {
	current, err := s.Router.Confirm(ctx, placementpb.Unchecked)
	if err != nil {
		return ToGRPC(err)
	}
	return awaitProbe(ctx, s.Storage, current)
}

// failedProbePause is the least time that a failing health probe takes. etcd's client repeats it
// at once and logs every attempt, a hundred times.
const failedProbePause = time.Second

func awaitProbe(ctx context.Context, r Readiness, revision int64) error {
	began := time.Now()
	err := r.Await(ctx, revision)
	if err != nil {
		background.Sleep(ctx, max(failedProbePause-time.Since(began), 0))
	}
	return err
}
