package main

import (
	"context"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/hawser-kv/hawser/proto/adminpb"
)

// promotingServer accepts every promotion, as release 0.6.0 does, which ignores its options.
type promotingServer struct {
	grpc.ClientConnInterface
	version  uint32
	promoted bool
}

func (s *promotingServer) Invoke(_ context.Context, method string, _, resp any, _ ...grpc.CallOption) error {
	if r, ok := resp.(*adminpb.UpgradeStatusResponse); ok {
		r.ClusterVersion, r.TargetVersion = s.version, s.version
	}
	s.promoted = s.promoted || method == adminpb.TenantMoves_PromoteMove_FullMethodName
	return nil
}

func TestForceIsNotSentToAServerThatIgnoresIt(t *testing.T) {
	for _, c := range []struct {
		version uint32
		force   bool
		want    codes.Code
	}{{5, true, codes.FailedPrecondition}, {5, false, codes.OK}, {6, true, codes.OK}} {
		server := &promotingServer{version: c.version}
		_, err := adminpb.NewFollowClient(moveConn{ClientConnInterface: server}).Promote(t.Context(), &adminpb.PromoteRequest{Force: c.force})
		if status.Code(err) != c.want || server.promoted != (err == nil) {
			t.Errorf("%+v: promoted is %t, after %v", c, server.promoted, err)
		}
	}
}
