package guard

import (
	"bytes"
	"context"
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/status"

	"github.com/hawser-kv/hawser/internal/background"
	epb "github.com/hawser-kv/hawser/proto/electionpb"
)

// This file ends the streams whose users have lost their access (D9). watchaccess.go does that for single watchers.
//
// A stream is checked whenever the auth state changes. It also compares that state with the checked one before each
// message, because a server learns of a change before it learns of any later revision.

// These end a stream with the code after which clientv3 logs in again and resumes, if its password is good.
var (
	errLoginNeeded = status.Error(codes.Unavailable, rpctypes.ErrUserEmpty.Error())
	errLoginEnded  = status.Error(codes.Unavailable, rpctypes.ErrInvalidAuthToken.Error())
)

// streamLogin is how the client of a stream has proved who it is. It does not expire with its token.
type streamLogin struct {
	user string
	// anonymous says that authentication was off, exists that it knew the user, and byToken that the user has no
	// certificate to stand for the password with this hash.
	anonymous, exists, byToken bool
	hash                       []byte
}

func loginOf(ctx context.Context, v AuthView, user string) *streamLogin {
	l := &streamLogin{user: user, anonymous: !v.Enabled()}
	l.hash, _, l.exists = v.Password(user)
	_, l.byToken = BearerToken(ctx)
	return l
}

// lapsed returns the error for a login that a later state has ended.
func (l *streamLogin) lapsed(v AuthView) error {
	switch hash, _, exists := v.Password(l.user); {
	case !v.Enabled():
	case l.anonymous:
		return errLoginNeeded
	case l.exists && !exists:
		return rpctypes.ErrGRPCPermissionDenied
	case l.exists && l.byToken && !bytes.Equal(hash, l.hash):
		return errLoginEnded
	}
	return nil
}

// guardedStream is a client's stream that ends when its user loses the access that it needs, or when the server ends it.
type guardedStream struct {
	grpc.ServerStream
	ctx    context.Context
	cancel context.CancelCauseFunc
	guard  *Guard
	login  *streamLogin
	// tenant is the id of the user's tenant at the start, or 0.
	tenant uint64
	since  time.Time
	// oneRequest is false for watches and keep-alives, whose handlers check each request.
	oneRequest bool

	mu      sync.Mutex
	request any
	// granted is set if the request is allowed on arrival, or else by the first response, because the handler may wait for a newer state.
	granted bool
	// checked is the last state that has allowed the stream, and ended the error with which it must end.
	checked AuthView
	ended   error
}

// GuardStream has serve handle a stream as a guardedStream.
func (g *Guard) GuardStream(ss grpc.ServerStream, info *grpc.StreamServerInfo, serve func(grpc.ServerStream) error) error {
	s := &guardedStream{ServerStream: ss, guard: g, login: new(streamLogin), since: time.Now()}
	if info.FullMethod != healthpb.Health_Watch_FullMethodName { // That needs no login, and the empty one never lapses.
		c, _ := g.Who(ss.Context()) // the handler reports a bad token
		s.login, s.tenant, s.oneRequest = loginOf(ss.Context(), c.View, c.User), c.Space.ID(), !info.IsClientStream
	}
	s.ctx, s.cancel = context.WithCancelCause(ss.Context())
	defer s.cancel(nil)
	g.streams.Store(s, nil)
	defer g.streams.Delete(s)
	if err := s.check(false); err != nil { // FollowAuth may have missed it.
		return err
	}
	err := serve(s)
	// A handler that reads through the in-process client may have been cut off first, and then returns no error.
	if ended := s.check(false); ended != nil && (err != nil || info.FullMethod == epb.Election_Observe_FullMethodName) {
		return ended
	}
	return err
}

// FollowAuth checks all streams after each change of the auth state, until ctx ends.
func (g *Guard) FollowAuth(ctx context.Context) {
	for ctx.Err() == nil {
		changed := g.Changed(g.View())
		for s := range g.streams.Range {
			_ = s.(*guardedStream).check(false) // The stream keeps the error.
		}
		background.WaitFor(ctx, changed)
	}
}

// check ends the stream unless the newest state allows it, and returns why it has ended.
func (s *guardedStream) check(sending bool) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if sending && !s.granted {
		s.granted, s.checked = true, nil
	}
	if v := s.guard.View(); v != s.checked && s.ended == nil {
		s.checked, s.ended = v, s.login.lapsed(v)
		if s.ended == nil && s.granted && s.oneRequest && v.Enabled() && !s.mayGoOn(v) {
			s.ended = rpctypes.ErrGRPCPermissionDenied
		}
		if s.ended != nil {
			s.cancel(s.ended)
		}
	}
	return s.ended
}

// mayGoOn reports whether a state allows a stream with one request. One that names no keys is for root or a tenant.
func (s *guardedStream) mayGoOn(v AuthView) bool {
	user := s.login.user
	if now := spaceOf(v, user).ID(); now != 0 || s.tenant != 0 {
		return now == s.tenant
	}
	switch r := s.request.(type) {
	case *pb.RangeRequest:
		return v.Allows(user, v.Revision(), r.Key, r.RangeEnd, false) == nil
	case *epb.LeaderRequest:
		prefix := string(r.Name) + "/"
		return v.Allows(user, v.Revision(), []byte(prefix), []byte(clientv3.GetPrefixRangeEnd(prefix)), false) == nil
	}
	return v.Admin(user) == nil
}

// end ends the stream with an error.
func (s *guardedStream) end(err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.ended = err
	s.cancel(err)
}

func (s *guardedStream) Context() context.Context { return s.ctx }

func (s *guardedStream) RecvMsg(m any) error {
	err := s.ServerStream.RecvMsg(m)
	if s.oneRequest {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.request = m
		v := s.guard.View()
		s.granted = v.Enabled() && s.mayGoOn(v)
	}
	return err
}

func (s *guardedStream) SendMsg(m any) error {
	if err := s.check(true); err != nil {
		return err
	}
	return s.ServerStream.SendMsg(m)
}

// EndStreams ends with an error the open streams whose contexts match.
func (g *Guard) EndStreams(match func(stream context.Context) bool, err error) {
	for key := range g.streams.Range {
		s := key.(*guardedStream)
		if match(s.ctx) {
			s.end(err)
		}
	}
}
