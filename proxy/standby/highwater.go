package standby

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/proto/wire"
)

// lossPause is how long nothing is forwarded after an answer has shown a loss. The follower halts meanwhile.
const lossPause = 5 * time.Second

var errSourceLost = status.Error(codes.Unavailable, "hawser: the source has lost revisions, so it was restored or replaced")

// highWater withholds the answers of a source that is behind what it has answered before. An etcd that restarts
// with an empty or an older disk keeps its cluster ID.
type highWater struct {
	// copied is SourceConfig.Copied. current asks the source for its newest revision.
	copied  func() int64
	current func(context.Context) (int64, error)

	seen   atomic.Int64
	lostAt atomic.Pointer[time.Time]
}

// check makes a call, which returns its response.
func (h *highWater) check(ctx context.Context, call func() (any, error)) error {
	if at := h.lostAt.Load(); at != nil && background.RuntimeOf(ctx).Now().Sub(*at) < lossPause {
		return errSourceLost
	}
	known := max(h.seen.Load(), h.copied())
	resp, err := call()
	var revision int64
	if err == nil {
		revision = wire.HeaderOf(resp).GetRevision()
	}
	var lost bool
	switch _, put := resp.(*pb.PutResponse); {
	case put && revision > 0:
		lost = revision <= known
	case revision > 0 && revision < known, findsNothing(err):
		// A member may lag. If the source cannot tell, its answer stands.
		current, err := h.current(ctx)
		lost = err == nil && current < known
	}
	if lost {
		now := background.RuntimeOf(ctx).Now()
		h.lostAt.Store(&now)
		return errSourceLost
	}
	for seen := h.seen.Load(); seen < revision && !h.seen.CompareAndSwap(seen, revision); {
		seen = h.seen.Load()
	}
	return err
}

// findsNothing recognizes the errors that a loss can cause.
func findsNothing(err error) bool {
	return errors.Is(err, rpctypes.ErrGRPCLeaseNotFound) || errors.Is(err, rpctypes.ErrGRPCKeyNotFound) || errors.Is(err, rpctypes.ErrGRPCFutureRev)
}
