package admin

import (
	"context"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proxy/router"
)

func (s *Service) directory() (*router.Directory, error) {
	if d := s.Router.Directory(); d != nil {
		return d, nil
	}
	return nil, status.Error(codes.Unavailable, "hawser: the directory of ranges is not known yet")
}

// answerTimeout is how long the other nodes are waited for if the caller names no end.
const answerTimeout = 2 * time.Second

// loads asks all nodes how busy they are. One that hangs is waited for half of the time that
// the caller has.
func (s *Service) loads(ctx context.Context) map[uint64]*placementpb.NodeLoad {
	ctx, cancel := halfDeadline(ctx, answerTimeout)
	defer cancel()
	return s.Cluster.NodeLoads(ctx)
}

// whileServing returns a context that also ends, with a cause, when the server begins to stop.
func (s *Service) whileServing(ctx context.Context, cause error) (context.Context, context.CancelCauseFunc) {
	ctx, cancel := context.WithCancelCause(ctx)
	go func() {
		select {
		case <-s.Draining:
			cancel(cause)
		case <-ctx.Done():
		}
	}()
	return ctx, cancel
}

// catchUp gives this server's copies every acknowledged change. Without a quorum, they stay the best there is.
func (s *Service) catchUp(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, measureTimeout/2)
	defer cancel()
	_, _ = s.Router.Confirm(ctx, placementpb.Unchecked)
}

// halfDeadline bounds a call whose answer is optional, so that there is time to respond without it.
// otherwise is the bound for a caller without a deadline.
func halfDeadline(ctx context.Context, otherwise time.Duration) (context.Context, context.CancelFunc) {
	if end, ok := ctx.Deadline(); ok {
		return context.WithTimeout(ctx, time.Until(end)/2)
	}
	return context.WithTimeout(ctx, otherwise)
}
