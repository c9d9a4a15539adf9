package main

import (
	"context"
	"fmt"
	"io"
	"os"
	"strings"
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"golang.org/x/term"
	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"
)

// maxRenewals bounds the logins for one call. A change of users or roles can outdate a new token.
const maxRenewals = 3

// account is who a command acts as: a user with a password, the holder of a token, or nobody.
type account struct{ name, password, token string }

// readAccount returns the account of the flags. As in etcdctl, a token replaces the user, and a separate
// password makes a colon part of the name. But no variable overrides the password within the flag --user.
func (c *connection) readAccount(ctx context.Context) (_ *account, err error) {
	name, password, hasPassword := strings.Cut(c.user, ":")
	switch {
	case c.token != "" || c.user == "":
		return &account{token: c.token}, nil
	case c.password != "" && (!hasPassword || c.flags.Changed("password") || !c.flags.Changed("user")):
		name, password = c.user, c.password
	case c.asksForPassword():
		password, err = c.askPassword(ctx)
	}
	if err != nil {
		return nil, fmt.Errorf("reading the password: %w", err)
	}
	return &account{name: name, password: password}, nil
}

// asksForPassword reports whether the flags name a user, but no password.
func (c *connection) asksForPassword() bool {
	return c.token == "" && c.user != "" && c.password == "" && !strings.Contains(c.user, ":") && !c.flags.Changed("password")
}

// maxPasswordBytes ends the read of an input that has no line break.
const maxPasswordBytes = 4096

// askPassword reads one line of the standard input, and no more. A terminal does not show it.
func (a *app) askPassword(ctx context.Context) (string, error) {
	if file, ok := a.stdin.(*os.File); ok {
		if before, err := term.GetState(int(file.Fd())); err == nil {
			fmt.Fprint(a.stderr, "Password: ")
			defer fmt.Fprintln(a.stderr)
			// Ctrl-C ends the program during the read.
			defer context.AfterFunc(ctx, func() { _ = term.Restore(int(file.Fd()), before) })()
			line, err := term.ReadPassword(int(file.Fd()))
			return string(line), err
		}
	}
	var line []byte
	for next := make([]byte, 1); len(line) < maxPasswordBytes; line = append(line, next[0]) {
		if _, err := io.ReadFull(a.stdin, next); err != nil || next[0] == '\n' {
			break // A server without authentication needs no password, and any other says that it is wrong.
		}
	}
	return strings.TrimSuffix(string(line), "\r"), nil
}

// login adds a token to the calls of one connection, and renews it when the server rejects it. The
// server does so before it acts, so every rejected call can be repeated.
type login struct {
	// The account's token is empty without a user, and while authentication is off.
	account
	timeout time.Duration
	// mu guards the token. It is held during a renewal, so that concurrent calls share it.
	mu sync.Mutex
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
