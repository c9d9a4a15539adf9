package admin

import (
	"context"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proxy/router"
)

// These are the parts of Router, Cluster and Members that several subjects use.
type (
	directorySource interface {
		Directory() *router.Directory
	}
	confirmer interface {
		Confirm(ctx context.Context, permit uint64) (revision int64, err error)
	}
	// confirmedDirectory has a directory that a confirmation brings up to date.
	confirmedDirectory interface {
		directorySource
		confirmer
	}
	loadSource interface {
		NodeLoads(context.Context) map[uint64]*placementpb.NodeLoad
	}
	clusterClock interface {
		Now() time.Time
	}
	memberList interface {
		List() *placementpb.NodeList
	}
)

// directoryOf returns the directory of ranges, or a gRPC status while it is unknown.
func directoryOf(source directorySource) (*router.Directory, error) {
	if d := source.Directory(); d != nil {
		return d, nil
	}
	return nil, status.Error(codes.Unavailable, "hawser: the directory of ranges is not known yet")
}

// answerTimeout is how long the other nodes are waited for if the caller names no end.
const answerTimeout = 2 * time.Second

// askLoads asks all nodes how busy they are. One that hangs is waited for half of the time that
// the caller has.
func askLoads(ctx context.Context, nodes loadSource) map[uint64]*placementpb.NodeLoad {
	ctx, cancel := halfDeadline(ctx, answerTimeout)
	defer cancel()
	return nodes.NodeLoads(ctx)
}

// whileServing returns a context that also ends, with a cause, when draining is closed because the server stops.
func whileServing(ctx context.Context, draining <-chan struct{}, cause error) (context.Context, context.CancelCauseFunc) {
	ctx, cancel := context.WithCancelCause(ctx)
	go func() {
		select {
		case <-draining:
			cancel(cause)
		case <-ctx.Done():
		}
	}()
	return ctx, cancel
}

// catchUp gives this server's copies every acknowledged change. Without a quorum, they stay the best there is.
func catchUp(ctx context.Context, sequencer confirmer) {
	ctx, cancel := context.WithTimeout(ctx, measureTimeout/2)
	defer cancel()
	_, _ = sequencer.Confirm(ctx, placementpb.Unchecked)
}

// halfDeadline bounds a call whose answer is optional, so that there is time to respond without it.
// otherwise is the bound for a caller without a deadline.
func halfDeadline(ctx context.Context, otherwise time.Duration) (context.Context, context.CancelFunc) {
	if end, ok := ctx.Deadline(); ok {
		return context.WithTimeout(ctx, time.Until(end)/2)
	}
	return context.WithTimeout(ctx, otherwise)
}
