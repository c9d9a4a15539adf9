package standby

import (
	"context"
	"errors"
	"slices"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/hawser-kv/hawser/proto/followwire"
	"github.com/hawser-kv/hawser/tests/support/bubble"
)

// scripted answers calls with its errors in turn, and then succeeds.
type scripted struct {
	grpc.ClientConnInterface
	errs []error
}

func (s *scripted) Invoke(context.Context, string, any, any, ...grpc.CallOption) (err error) {
	if len(s.errs) > 0 {
		err, s.errs = s.errs[0], s.errs[1:]
	}
	return err
}

func TestWhatAClientLearnsOfTheSourcesErrors(t *testing.T) {
	token := []error{rpctypes.ErrGRPCInvalidAuthToken}
	for name, c := range map[string]struct {
		errs []error
		want error
	}{
		"a login that arrives late": {slices.Repeat(token, 2), nil},
		"an invalid token":          {slices.Repeat(token, 10), token[0]},
		"etcd's error":              {[]error{rpctypes.ErrGRPCLeaderChanged}, rpctypes.ErrGRPCLeaderChanged},
		"an election":               {slices.Repeat([]error{rpctypes.ErrGRPCNoLeader}, 5), nil},
		"no quorum":                 {slices.Repeat([]error{rpctypes.ErrGRPCNoLeader}, 100), rpctypes.ErrGRPCNoLeader},
		"a fence":                   {[]error{followwire.ErrFenced}, followwire.ErrFenced},
		"no connection":             {[]error{status.Error(codes.Unavailable, "refused")}, status.Error(codes.Unavailable, unreachable+"refused")},
	} {
		bubble.Test(t, func(t *testing.T) {
			source := NewSource(SourceConfig{Members: []Member{{Callers: &scripted{errs: c.errs}}}, Copied: nothingCopied, Timeout: time.Second})
			if err := source.As("token").Call(t.Context(), "", nil, nil); !errors.Is(err, c.want) {
				t.Errorf("%s: got %v, want %v", name, err, c.want)
			}
		})
	}
}
