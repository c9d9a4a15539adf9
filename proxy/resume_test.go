package proxy

import (
	"context"
	"fmt"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/proxy/router"
	"github.com/hawser-kv/hawser/proxy/watch"
)

func TestTransientErrorsLetWatchesResume(t *testing.T) {
	for cause, want := range map[error]codes.Code{
		router.ErrTooManyRequests:                codes.Unavailable,
		router.ErrTimeout:                        codes.Unavailable,
		router.ErrUnknownFate:                    codes.Unavailable,
		router.ErrStopped:                        codes.Unavailable,
		watch.ErrShortage:                        codes.Unavailable,
		context.DeadlineExceeded:                 codes.Unavailable,
		context.Canceled:                         codes.Unavailable,
		&rangepb.Error{Kind: rangepb.Busy}:       codes.Unavailable,
		&rangepb.Error{Kind: rangepb.Unresolved}: codes.Unavailable,
		watch.ErrDamaged:                         codes.DataLoss,
	} {
		_, addr := startWithWatch(t, newBackend(t, router.Config{}), newWatchServer(watchConfig{
			Service: newWatchService(watch.NewFrontier(), watch.Config{}),
			Current: func(context.Context, uint64) (int64, int64, error) { return 0, 0, fmt.Errorf("current: %w", cause) },
		}))
		stream, err := pb.NewWatchClient(dial(t, addr)).Watch(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		if err := stream.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: &pb.WatchCreateRequest{}}}); err != nil {
			t.Fatal(err)
		}
		if _, err := stream.Recv(); status.Code(err) != want {
			t.Errorf("%v ends the stream with %v, want code %v", cause, err, want)
		}
	}
}
