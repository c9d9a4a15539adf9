package main

import (
	"context"
	"strings"
	"testing"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"

	"github.com/hawser-kv/hawser/proto/adminpb"
)

// refusingAdmin answers the first call of every command with an error.
type refusingAdmin struct {
	adminpb.UnimplementedAdminServer
	err error
}

func (a refusingAdmin) ServerInfo(context.Context, *adminpb.ServerInfoRequest) (*adminpb.ServerInfoResponse, error) {
	return nil, a.err
}

// TestRefusedUserIsToldWhatToGive: etcd's code for most of these is InvalidArgument, but the
// command line is well formed.
func TestRefusedUserIsToldWhatToGive(t *testing.T) {
	for _, refusal := range []error{rpctypes.ErrGRPCAuthFailed, rpctypes.ErrGRPCUserEmpty, rpctypes.ErrGRPCPermissionDenied} {
		address := listen(t, func(s *grpc.Server) { adminpb.RegisterAdminServer(s, refusingAdmin{err: refusal}) })
		code, _, stderr := execute(t, "", "range", "list", "--endpoints", address)
		if code != exitFailed || !strings.Contains(stderr, rpctypes.ErrorDesc(refusal)) || !strings.Contains(stderr, "--user") {
			t.Errorf("%v: exit code %d: %s", refusal, code, stderr)
		}
	}
}
