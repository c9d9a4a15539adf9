package tenancy

import (
	"context"
	"errors"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"

	"github.com/hawser-kv/hawser/tests/support/bubble"
)

func TestCallRepeatsOnlyWhatIsSafe(t *testing.T) {
	timedOut := func(err error) bool { return errors.Is(err, rpctypes.ErrGRPCTimeout) }
	for _, c := range []struct {
		err       error
		transient func(error) bool
		tries     int
	}{
		{nil, timedOut, 1},
		{rpctypes.ErrGRPCNoSpace, timedOut, 1},
		{rpctypes.ErrGRPCTimeout, nil, 1},
		{rpctypes.ErrGRPCTimeout, timedOut, transientTries},
		{rpctypes.ErrGRPCRequestTooManyRequests, nil, 1 + int(limitPatience/clientPause)},
	} {
		bubble.Test(t, func(t *testing.T) {
			tries := 0
			rpc := func(context.Context, int, ...grpc.CallOption) (int, error) {
				tries++
				return tries, c.err
			}
			var got int
			var err error
			if c.transient == nil {
				got, err = RetriedCall(t.Context(), time.Second, rpc, 0)
			} else {
				got, err = Repeat(t.Context(), time.Second, c.transient, rpc, 0)
			}
			if got != c.tries || !errors.Is(err, c.err) {
				t.Errorf("%v after %d tries, want %v after %d", err, got, c.err, c.tries)
			}
		})
	}
}
