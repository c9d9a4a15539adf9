package online

import (
	"context"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
)

// Behind a load balancer, an import's next request may reach a server that lags.
func TestImportWaitsForAServerThatLacksItsJump(t *testing.T) {
	answers := []error{rpctypes.ErrGRPCFutureRev, nil}
	lagging := func(context.Context, struct{}, ...grpc.CallOption) (struct{}, error) {
		answer := answers[0]
		answers = answers[1:]
		return struct{}{}, answer
	}
	var target ImportTarget
	target.Timeout = time.Minute
	_, err := importCall(t.Context(), target, lagging, struct{}{})
	if err != nil || len(answers) != 0 {
		t.Errorf("got %v, with %d answers left", err, len(answers))
	}
}
