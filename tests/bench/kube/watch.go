package kube

import (
	"context"
	"fmt"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"

	"github.com/hawser-kv/hawser/tests/bench/harness"
)

const (
	apiservers = 3
	// Each apiserver watches this many resources. Only the first four are written.
	resources     = 100
	progressEvery = 100 * time.Millisecond
)

// prefixes has the key prefix of each resource.
var prefixes = func() []string {
	all := []string{podPrefix, eventPrefix, nodePrefix, leasePrefix}
	for i := len(all); i < resources; i++ {
		all = append(all, fmt.Sprintf("/registry/resource-%03d/", i))
	}
	return all
}()

// watch passes an apiserver's events after a revision to the checker, until it fails or ctx ends.
// Another call resumes there.
func watch(ctx context.Context, conn *grpc.ClientConn, apiserver int, after int64, c *checker) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	stream, err := pb.NewWatchClient(conn).Watch(ctx)
	if err != nil {
		return err
	}
	for i, p := range prefixes {
		// The ID 0 would let the server choose.
		create := &pb.WatchCreateRequest{WatchId: int64(i + 1), Key: []byte(p), RangeEnd: end(p), StartRevision: max(after, c.seen(apiserver, i)) + 1, PrevKv: true, ProgressNotify: true}
		if err := stream.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: create}}); err != nil {
			return err
		}
	}
	go func() {
		for harness.Pause(ctx, progressEvery) == nil {
			_ = stream.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_ProgressRequest{ProgressRequest: &pb.WatchProgressRequest{}}}) // Recv reports a failure
		}
	}()
	for {
		resp, err := stream.Recv()
		switch {
		case err != nil:
			return err
		case resp.Canceled:
			return fmt.Errorf("watch %d was cancelled: %q, compact revision %d", resp.WatchId, resp.CancelReason, resp.CompactRevision)
		case resp.WatchId == -1 && len(resp.Events) == 0:
			c.progressed(apiserver, resp.Header.Revision)
		case resp.WatchId < 1 || resp.WatchId > resources:
			return fmt.Errorf("response for the unknown watch %d", resp.WatchId)
		}
		now := time.Now()
		for _, e := range resp.Events {
			c.event(apiserver, int(resp.WatchId-1), e, now)
		}
	}
}
