package main

import (
	"context"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"

	"github.com/hawser-kv/hawser/tests/bench/harness"
)

const retryPause = 50 * time.Millisecond

// retryingClient counts and repeats the puts that the source rejects with "too many requests".
// A member of etcd does that while it is far behind in applying writes.
type retryingClient struct {
	pb.KVClient
	rejected *atomic.Int64
}

// Put returns when the put has succeeded or has failed in another way, or when ctx ends.
func (c retryingClient) Put(ctx context.Context, request *pb.PutRequest, opts ...grpc.CallOption) (*pb.PutResponse, error) {
	for {
		response, err := c.KVClient.Put(ctx, request, opts...)
		if rpctypes.ErrorDesc(err) != rpctypes.ErrTooManyRequests.Error() {
			return response, err
		}
		c.rejected.Add(1)
		if err := harness.Pause(ctx, retryPause); err != nil {
			return nil, err
		}
	}
}

// retrying returns writers on the same connections that repeat rejected puts, and count them in rejected.
func (w writers) retrying(rejected *atomic.Int64) (retrying writers) {
	for _, client := range w {
		retrying = append(retrying, retryingClient{client, rejected})
	}
	return retrying
}
