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

// releaseAdmin states a release, and has no other call.
type releaseAdmin struct {
	adminpb.UnimplementedAdminServer
	release string
}

func (a releaseAdmin) ServerInfo(context.Context, *adminpb.ServerInfoRequest) (*adminpb.ServerInfoResponse, error) {
	return &adminpb.ServerInfoResponse{Version: a.release}, nil
}

// An old server would skip the fields that it does not know, and answer with success.
func TestServersBefore080AreRefused(t *testing.T) {
	for release, refused := range map[string]bool{"0.5.0": true, "0.7.0+2975f40": true, "0.8.0": true, "0.9.0": false, "0.10.0": false, "0397d25": false} {
		address := listen(t, func(s *grpc.Server) { adminpb.RegisterAdminServer(s, releaseAdmin{release: release}) })
		if _, _, stderr := execute(t, "", "range", "list", "--endpoints", address); strings.Contains(stderr, "that release's own command") != refused {
			t.Errorf("%s: %s", release, stderr)
		}
	}
}
