package node

import (
	"context"
	"testing"

	"google.golang.org/grpc"

	"github.com/hawser-kv/hawser/proto/placementpb"
)

// introducedConn keeps the last introduction.
type introducedConn struct {
	grpc.ClientConnInterface
	last *placementpb.IntroduceRequest
}

func (c *introducedConn) Invoke(_ context.Context, _ string, request, _ any, _ ...grpc.CallOption) error {
	c.last = request.(*placementpb.IntroduceRequest)
	return nil
}

// A peer ends on the word of a quorum, so that word must be recent.
func TestIntroductionThatMayWaitClaimsNoQuorum(t *testing.T) {
	for _, wait := range []bool{false, true} {
		var conn introducedConn
		if _, err := sendIntroduction(t.Context(), &conn, &placementpb.IntroduceRequest{HasQuorum: true}, wait); err != nil || conn.last.HasQuorum == wait {
			t.Errorf("wait = %v: sent %v: %v", wait, conn.last, err)
		}
	}
}
