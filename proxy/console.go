package proxy

import (
	"context"
	"net/http"
	"strings"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/emptypb"

	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proxy/origin"
)

// consoleCall makes and audits a call of the console. Of those that fail it samples only logins, because a page finds out
// by failing whether it needs one.
func (s *Server) consoleCall(ctx context.Context, method string, req any, call grpc.UnaryHandler) (any, error) {
	resp, err := s.calls.audited(ctx, method, req, call)
	if err != nil && method == pb.Auth_Authenticate_FullMethodName {
		s.calls.refusals.failed(ctx, method, req, err)
	}
	return resp, err
}

// consoleCaller identifies the sender of a request by its session or token, or else by its certificate.
// An ended session counts as an invalid token.
func (s *Server) consoleCaller(r *http.Request) (context.Context, error) {
	// Until it is ready, the server may not know that authentication is on.
	if !s.isReady() {
		return nil, status.Error(codes.Unavailable, errNotReady.Error())
	}
	ctx := origin.WithHTTPClient(r)
	if err := s.addOns.Withhold(ctx, ""); err != nil {
		return nil, err
	}
	if token := r.Header.Get("Authorization"); token != "" {
		if session, ok := s.cfg.Guard.Sessions.Open(token); ok {
			isOpen, err := s.cfg.Inspector.IsSessionOpen(ctx, &adminpb.SessionCheck{Id: session.ID, BeganUnixNs: session.Began})
			if err != nil {
				return nil, err
			}
			if isOpen {
				ctx, token = context.WithValue(ctx, sessionKey{}, session.ID), session.Token
			}
		}
		ctx = metadata.NewIncomingContext(ctx, metadata.Pairs(rpctypes.TokenFieldNameGRPC, token))
		s.cfg.Guard.AwaitToken(ctx, s.cfg.Router)
	}
	if r.TLS != nil && len(r.TLS.VerifiedChains) > 0 {
		ctx = origin.WithCommonName(ctx, r.TLS.VerifiedChains[0][0].Subject.CommonName)
	}
	return ctx, nil
}

// sessionKey is the key of the session's id in the context of a console's call.
type sessionKey struct{}

// signIn is Authenticate with a session in place of the token.
func (s *Server) signIn(ctx context.Context, r *pb.AuthenticateRequest) (*pb.AuthenticateResponse, error) {
	resp, err := s.auth.Authenticate(ctx, r)
	if err == nil {
		resp.Token = s.cfg.Guard.Sessions.Begin(resp.Token)
	}
	return resp, err
}

// signOut ends the caller's session on all servers.
func (s *Server) signOut(ctx context.Context, none *emptypb.Empty) (*emptypb.Empty, error) {
	id, ok := ctx.Value(sessionKey{}).(string)
	if !ok {
		return nil, rpctypes.ErrGRPCInvalidAuthToken
	}
	// The page may close before the others have answered.
	if missed := s.cfg.Inspector.EndSession(context.WithoutCancel(ctx), id); len(missed) > 0 {
		return nil, status.Errorf(codes.Unavailable, "these servers do not answer: %s", strings.Join(missed, ", "))
	}
	return none, nil
}
