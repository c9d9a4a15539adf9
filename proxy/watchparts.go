package proxy

import (
	"context"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/hawser-kv/hawser/proxy/watch"
)

// joinLimits returns how much of several revisions one response may have, so that a client with default limits takes it.
func joinLimits(ctx context.Context) (liveBytes, historyBytes int) {
	if isGatewayCall(ctx) {
		// Like etcd, the gateway joins no live revisions. Libraries end a line or a WebSocket's message at 32 KiB or more.
		return 0, 16 << 10
	}
	// gRPC's libraries reject a message above 4 MiB.
	return 3 << 20, 3 << 20
}

// sendRelayed is sendResponse for events of a moving tenant's source, which count as live.
func (s *watchServer) sendRelayed(ctx context.Context, r *pb.WatchResponse, fragment bool, send func(*pb.WatchResponse) error) error {
	limit, _ := joinLimits(ctx)
	revision := func(i int) int64 { return r.Events[i].Kv.ModRevision }
	size := func(i int) int { return watch.JoinBytes(r.Events[i].Kv) + watch.JoinBytes(r.Events[i].PrevKv) }
	for {
		n := watch.FirstJoined(len(r.Events), limit, revision, size)
		if n == len(r.Events) {
			return s.sendResponse(ctx, r, fragment, send)
		}
		part := &pb.WatchResponse{Header: &pb.ResponseHeader{Revision: revision(n - 1)}, WatchId: r.WatchId, Events: r.Events[:n]}
		if err := s.sendResponse(ctx, part, fragment, send); err != nil {
			return err
		}
		r = &pb.WatchResponse{Header: r.Header, WatchId: r.WatchId, Events: r.Events[n:]}
	}
}
