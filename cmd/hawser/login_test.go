package main

import (
	"context"
	"fmt"
	"net"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/spf13/cobra"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"

	"github.com/hawser-kv/hawser/proto/adminpb"
)

// expiringServer accepts the token of the login numbered valid and of later ones.
type expiringServer struct {
	adminpb.UnimplementedAdminServer
	pb.UnimplementedAuthServer
	refusal       error
	logins, valid atomic.Int64
}

func (s *expiringServer) Authenticate(context.Context, *pb.AuthenticateRequest) (*pb.AuthenticateResponse, error) {
	return &pb.AuthenticateResponse{Token: fmt.Sprint(s.logins.Add(1))}, nil
}

func (s *expiringServer) admit(ctx context.Context) error {
	tokens := metadata.ValueFromIncomingContext(ctx, rpctypes.TokenFieldNameGRPC)
	if last := s.logins.Load(); last < s.valid.Load() || !slices.Equal(tokens, []string{fmt.Sprint(last)}) {
		return s.refusal
	}
	return nil
}

func (s *expiringServer) ServerInfo(ctx context.Context, _ *adminpb.ServerInfoRequest) (*adminpb.ServerInfoResponse, error) {
	return &adminpb.ServerInfoResponse{}, s.admit(ctx)
}

func (s *expiringServer) Backup(r *adminpb.BackupRequest, stream adminpb.Admin_BackupServer) error {
	if err := s.admit(stream.Context()); err != nil {
		return err
	}
	if err := stream.Send(&adminpb.BackupResponse{Header: &adminpb.BackupHeader{Revision: r.AfterRevision}}); err != nil {
		return err
	}
	return s.refusal
}

// quorumlessServer is up, but cannot log anybody in.
type quorumlessServer struct{ pb.UnimplementedAuthServer }

func (quorumlessServer) Authenticate(context.Context, *pb.AuthenticateRequest) (*pb.AuthenticateResponse, error) {
	return nil, rpctypes.ErrGRPCTimeout
}

func TestLoginWithoutAQuorumIsExplained(t *testing.T) {
	endpoint := listen(t, func(s *grpc.Server) { pb.RegisterAuthServer(s, quorumlessServer{}) })
	code, _, stderr := execute(t, "", "usage", "--endpoints", endpoint, "--user", "root:secret", "--dial-timeout", "1m")
	if code != exitNoAnswer || !strings.Contains(stderr, "needs a quorum") || strings.Contains(stderr, "no server answers") {
		t.Errorf("exit code %d: %s", code, stderr)
	}
}

func TestExpiredTokenIsRenewed(t *testing.T) {
	for _, refusal := range []error{rpctypes.ErrGRPCInvalidAuthToken, rpctypes.ErrGRPCAuthOldRevision, rpctypes.ErrGRPCUserEmpty} {
		listener, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		s, server := &expiringServer{refusal: refusal}, grpc.NewServer()
		adminpb.RegisterAdminServer(server, s)
		pb.RegisterAuthServer(server, s)
		go func() { _ = server.Serve(listener) }()
		defer server.Stop()
		var c connection
		c.addFlags(&cobra.Command{})
		c.endpoints, c.user, c.dialTimeout = []string{listener.Addr().String()}, "root:secret", time.Minute
		a, err := c.open(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		defer closeQuietly(a.conn)

		s.valid.Store(2)
		if _, err := a.ServerInfo(t.Context(), &adminpb.ServerInfoRequest{}); err != nil {
			t.Errorf("a call after %v: %v", refusal, err)
		}
		s.valid.Store(4)
		stream, err := a.Backup(t.Context(), &adminpb.BackupRequest{AfterRevision: 7})
		if err != nil {
			t.Fatal(err)
		}
		if first, err := stream.Recv(); first.GetHeader().GetRevision() != 7 {
			t.Errorf("a stream after %v: %v, %v", refusal, first, err)
		}
		if _, err := stream.Recv(); err == nil || s.logins.Load() != 4 {
			t.Errorf("a stream was repeated after its first response: %v, %d logins", err, s.logins.Load())
		}
		s.valid.Store(100)
		if _, err := a.ServerInfo(t.Context(), &adminpb.ServerInfoRequest{}); err == nil || s.logins.Load() != 4+maxRenewals {
			t.Errorf("a lasting refusal: %v, %d logins", err, s.logins.Load())
		}
	}
}
