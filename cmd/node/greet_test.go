package node

import (
	"context"
	"testing"

	"google.golang.org/grpc"

	"github.com/hawser-kv/hawser/proto/rangepb"
)

// The peering has no transport, so an introduction would panic.
func TestLatchRequestNeedsNoIntroduction(t *testing.T) {
	opened := 0
	_, err := new(peering).greet(t.Context(), &grpc.StreamDesc{}, nil, rangepb.Ranges_Latch_FullMethodName,
		func(context.Context, *grpc.StreamDesc, *grpc.ClientConn, string, ...grpc.CallOption) (grpc.ClientStream, error) {
			opened++
			return nil, nil
		})
	if err != nil || opened != 1 {
		t.Errorf("%d calls were opened: %v", opened, err)
	}
}
