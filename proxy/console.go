package proxy

import (
	"context"
	"net/http"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"github.com/hawser-kv/hawser/proxy/gateway"
)

// consoleCall makes and audits a call of the console. Of those that fail it samples only logins, because a page finds out
// by failing whether it needs one.
func (s *Server) consoleCall(ctx context.Context, method string, req any, call grpc.UnaryHandler) (any, error) {
	resp, err := s.observers.audited(ctx, method, req, call)
	if err != nil && method == pb.Auth_Authenticate_FullMethodName {
		s.refusals.failed(ctx, method, req, err)
	}
	return resp, err
}

// consoleCaller identifies the sender of a request as for gRPC: by its token, or else by its
// certificate.
func (s *Server) consoleCaller(r *http.Request) (context.Context, error) {
	// Until it is ready, the server may not know that authentication is on.
	if !s.isReady() {
		return nil, status.Error(codes.Unavailable, errNotReady.Error())
	}
	if err := (withholding{s.cfg.Standby, s.cfg.Guard}).refusal(); err != nil && gateway.LacksCertificate(r) {
		return nil, err
	}
	ctx := withHTTPClient(r)
	if token := r.Header.Get("Authorization"); token != "" {
		ctx = metadata.NewIncomingContext(ctx, metadata.Pairs(rpctypes.TokenFieldNameGRPC, token))
		freshTokens{s.cfg.Guard, s.cfg.Router}.await(ctx)
	}
	if r.TLS != nil && len(r.TLS.VerifiedChains) > 0 {
		ctx = context.WithValue(ctx, certNameKey{}, r.TLS.VerifiedChains[0][0].Subject.CommonName)
	}
	return ctx, nil
}
