package grpcsource

import (
	"context"
	"errors"
	"sync/atomic"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/proxy/standby"
)

// login adds the follower's token to the calls of one connection.
type login struct {
	name, password string
	// token is nil before the first login, and empty if the source has authentication off.
	token atomic.Pointer[string]
	// turn lets one call log in while the others wait.
	turn background.Lock
}

// fresh returns a token other than the rejected one, which may be nil.
func (l *login) fresh(ctx context.Context, conn *grpc.ClientConn, rejected *string) (*string, error) {
	if token := l.token.Load(); token != rejected || l.name == "" {
		return token, nil
	}
	release, err := l.turn.TakeContext(ctx)
	if err != nil {
		return nil, status.FromContextError(err).Err()
	}
	defer release()
	if token := l.token.Load(); token != rejected {
		return token, nil
	}
	resp, err := pb.NewAuthClient(conn).Authenticate(ctx, &pb.AuthenticateRequest{Name: l.name, Password: l.password})
	if err != nil && !errors.Is(err, rpctypes.ErrGRPCAuthNotEnabled) {
		return nil, err
	}
	token := resp.GetToken()
	l.token.Store(&token)
	return &token, nil
}

func withToken(ctx context.Context, token *string) context.Context {
	if token == nil || *token == "" {
		return ctx
	}
	return metadata.AppendToOutgoingContext(ctx, rpctypes.TokenFieldNameGRPC, *token)
}

type asClientKey struct{}

// asClient makes unary calls as those of a forwarded client are made: with its token, which may be
// empty, and as neither the follower's user nor that of its certificate.
func asClient(ctx context.Context, token string) context.Context {
	ctx = metadata.AppendToOutgoingContext(context.WithValue(ctx, asClientKey{}, true), standby.GatewayHeader, "*/*")
	return withToken(ctx, &token)
}

// needsLogin reports whether a call was rejected, without effect, for its token. It compares texts,
// because etcd returns these errors under several codes.
func needsLogin(err error) bool {
	switch status.Convert(err).Message() {
	case rpctypes.ErrInvalidAuthToken.Error(), rpctypes.ErrAuthOldRevision.Error(), rpctypes.ErrUserEmpty.Error(),
		"auth: invalid auth token", "auth: revision in header is old", "auth: user name is empty":
		return true
	}
	return false
}

func (l *login) unary(ctx context.Context, method string, req, resp any, conn *grpc.ClientConn, invoke grpc.UnaryInvoker, opts ...grpc.CallOption) error {
	if method == pb.Auth_Authenticate_FullMethodName || ctx.Value(asClientKey{}) != nil {
		return invoke(ctx, method, req, resp, conn, opts...)
	}
	const attempts = 3
	var token *string
	for attempt := 1; ; attempt++ {
		var err error
		if token, err = l.fresh(ctx, conn, token); err != nil {
			return err
		}
		err = invoke(withToken(ctx, token), method, req, resp, conn, opts...)
		if l.name == "" || attempt == attempts || !needsLogin(err) {
			return err
		}
	}
}

// stream does not renew a token. A unary call just before it does.
func (l *login) stream(ctx context.Context, desc *grpc.StreamDesc, conn *grpc.ClientConn, method string, open grpc.Streamer, opts ...grpc.CallOption) (grpc.ClientStream, error) {
	token, err := l.fresh(ctx, conn, nil)
	if err != nil {
		return nil, err
	}
	return open(withToken(ctx, token), desc, conn, method, opts...)
}
