package main

import (
	"context"
	"io"
	"strings"
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"
)

// maxRenewals bounds the logins for one call. A change of users or roles can outdate a new token.
const maxRenewals = 3

// login adds a token to the calls of one connection, and renews it when the server rejects it. The
// server does so before it acts, so every rejected call can be repeated.
type login struct {
	name, password string
	timeout        time.Duration

	// mu is held during a renewal, so that concurrent calls share it.
	mu sync.Mutex
	// token is empty without a user, and while authentication is off.
	token string
}

func (c *connection) newLogin() *login {
	name, password, ok := strings.Cut(c.user, ":")
	if !ok {
		password = c.password
	}
	return &login{name: name, password: password, timeout: max(c.commandTimeout, c.dialTimeout)}
}

// renew replaces the token, unless it is no longer the rejected one.
func (l *login) renew(ctx context.Context, conn *grpc.ClientConn, rejected string, opts ...grpc.CallOption) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.name == "" || l.token != rejected {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, l.timeout)
	defer cancel()
	resp, err := pb.NewAuthClient(conn).Authenticate(ctx, &pb.AuthenticateRequest{Name: l.name, Password: l.password}, opts...)
	if err != nil && rpctypes.Error(err) != rpctypes.ErrAuthNotEnabled {
		return err
	}
	l.token = resp.GetToken()
	return nil
}

// attach returns a context with the current token, and that token.
func (l *login) attach(ctx context.Context) (context.Context, string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.token != "" {
		ctx = metadata.AppendToOutgoingContext(ctx, rpctypes.TokenFieldNameGRPC, l.token)
	}
	return ctx, l.token
}

// canCure reports whether a new token may prevent err.
func (l *login) canCure(err error) bool {
	switch rpctypes.Error(err) {
	case rpctypes.ErrInvalidAuthToken, rpctypes.ErrAuthOldRevision, rpctypes.ErrUserEmpty:
		return l.name != ""
	}
	return false
}

func (l *login) unary(ctx context.Context, method string, req, reply any, conn *grpc.ClientConn, invoke grpc.UnaryInvoker, opts ...grpc.CallOption) error {
	if _, isLogin := req.(*pb.AuthenticateRequest); isLogin {
		return invoke(ctx, method, req, reply, conn, opts...)
	}
	for renewals := 0; ; renewals++ {
		withToken, token := l.attach(ctx)
		err := invoke(withToken, method, req, reply, conn, opts...)
		if renewals == maxRenewals || !l.canCure(err) {
			return err
		}
		if err := l.renew(ctx, conn, token); err != nil {
			return err
		}
	}
}

func (l *login) stream(ctx context.Context, desc *grpc.StreamDesc, conn *grpc.ClientConn, method string, open grpc.Streamer, opts ...grpc.CallOption) (grpc.ClientStream, error) {
	withToken, token := l.attach(ctx)
	first, err := open(withToken, desc, conn, method, opts...)
	if err != nil || desc.ClientStreams {
		return first, err
	}
	return &renewingStream{ClientStream: first, login: l, renewals: maxRenewals, reopen: func() (grpc.ClientStream, error) {
		if err := l.renew(ctx, conn, token); err != nil {
			return nil, err
		}
		withToken, token = l.attach(ctx)
		return open(withToken, desc, conn, method, opts...)
	}}, nil
}

// renewingStream is a stream with one request. It repeats that if the token is rejected before the
// first response.
type renewingStream struct {
	grpc.ClientStream
	login    *login
	reopen   func() (grpc.ClientStream, error)
	request  any
	renewals int
}

func (s *renewingStream) SendMsg(m any) error {
	s.request = m
	return s.ClientStream.SendMsg(m)
}

func (s *renewingStream) RecvMsg(m any) error {
	for ; ; s.renewals-- {
		err := s.ClientStream.RecvMsg(m)
		if s.renewals == 0 || !s.login.canCure(err) {
			s.renewals = 0
			return err
		}
		next, err := s.reopen()
		if err != nil {
			return err
		}
		s.ClientStream = next
		if err := next.SendMsg(s.request); err != nil && err != io.EOF { // RecvMsg explains an EOF.
			return err
		}
		if err := next.CloseSend(); err != nil {
			return err
		}
	}
}
