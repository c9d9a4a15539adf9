package standby

import (
	"context"
	"errors"
	"io"
	"math"
	"strings"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
)

// FollowerHeader is the metadata key by which a follower reads its fenced source. It grants no
// permission: it only accepts that the answer may be outdated.
const FollowerHeader = "hawser-follower"

// gatewayHeader makes etcd and Hawser ignore the name in the connection's certificate.
const gatewayHeader = "grpcgateway-accept"

// Errors for callers who are known by a certificate.
var (
	ErrAuthBehind = status.Error(codes.Unavailable, "hawser: users or roles have changed at the source, and this follower does not have them yet")
	ErrOldSource  = status.Error(codes.FailedPrecondition,
		"hawser: forwarding for a user known by certificate needs etcd 3.5 or later as the source; log in with a password")
)

// SourceConfig configures a Source. The caller closes the connections.
type SourceConfig struct {
	// Callers sends no token of its own. Follower is logged in as the follower's user.
	Callers, Follower grpc.ClientConnInterface
	// IsFenced reports whether an error proves that a fence kept a request from having any effect.
	IsFenced func(error) bool
	// Timeout bounds each call.
	Timeout time.Duration
}

// Source is the cluster to which requests are forwarded.
type Source struct {
	cfg      SourceConfig
	revision shared[int64]
	auth     shared[*pb.AuthStatusResponse]
}

// NewSource returns a source. It makes no call.
func NewSource(cfg SourceConfig) *Source {
	s := &Source{cfg: cfg}
	s.revision.query = func() (int64, error) {
		var resp pb.RangeResponse
		err := s.asFollower().Call(context.Background(), pb.KV_Range_FullMethodName, &pb.RangeRequest{Key: []byte{0}, CountOnly: true}, &resp)
		return resp.GetHeader().GetRevision(), s.ownFailure(err)
	}
	s.auth.query = func() (*pb.AuthStatusResponse, error) {
		var resp pb.AuthStatusResponse
		err := s.asFollower().Call(context.Background(), pb.Auth_AuthStatus_FullMethodName, &pb.AuthStatusRequest{}, &resp)
		if status.Code(err) == codes.Unimplemented {
			return nil, ErrOldSource
		}
		return &resp, s.ownFailure(err)
	}
	return s
}

// ownFailure keeps a client from taking the failure of the follower's query, such as a rejected
// login, for that of its own request.
func (s *Source) ownFailure(err error) error {
	if err == nil || s.cfg.IsFenced(err) {
		return err
	}
	return status.Error(codes.Unavailable, "hawser: this follower cannot query its source: "+status.Convert(err).Message())
}

// Session makes calls at the source under one identity.
type Session struct {
	conn     grpc.ClientConnInterface
	metadata metadata.MD
	timeout  time.Duration
}

func (s *Source) asFollower() Session { return Session{conn: s.cfg.Follower, timeout: s.cfg.Timeout} }

// As returns the session of a client's token, or an anonymous one if that is empty. The source
// checks its permissions, and never takes it for the user of the follower's certificate.
func (s *Source) As(token string) Session {
	md := metadata.Pairs(gatewayHeader, "*/*")
	if _, theirs, ok := strings.Cut(token, tokenSeparator); ok {
		token = theirs
	}
	if token != "" {
		md.Set(rpctypes.TokenFieldNameGRPC, token)
	}
	return Session{conn: s.cfg.Callers, metadata: md, timeout: s.cfg.Timeout}
}

// Vouch returns the follower's own session, for a client whose certificate cannot be passed on. The
// caller must check each request against the users and roles of authRevision, which Vouch confirms
// to be the source's current ones.
func (s *Source) Vouch(ctx context.Context, authRevision uint64) (Session, error) {
	current, err := s.auth.get(ctx)
	if err != nil {
		return Session{}, err
	}
	if current.AuthRevision != authRevision {
		return Session{}, ErrAuthBehind
	}
	return s.asFollower(), nil
}

// Call makes a unary call, once.
func (s Session) Call(ctx context.Context, method string, req, resp any) error {
	return s.within(ctx, func(ctx context.Context) error {
		return s.conn.Invoke(ctx, method, req, resp, grpc.MaxCallRecvMsgSize(math.MaxInt32))
	})
}

// KeepAlive renews a lease once.
func (s Session) KeepAlive(ctx context.Context, id int64) (resp *pb.LeaseKeepAliveResponse, err error) {
	err = s.within(ctx, func(ctx context.Context) error {
		stream, err := pb.NewLeaseClient(s.conn).LeaseKeepAlive(ctx)
		if err != nil {
			return err
		}
		if err := stream.Send(&pb.LeaseKeepAliveRequest{ID: id}); err != nil && !errors.Is(err, io.EOF) {
			return err
		}
		if err := stream.CloseSend(); err != nil {
			return err
		}
		if resp, err = stream.Recv(); errors.Is(err, io.EOF) {
			return rpctypes.ErrGRPCStopped
		}
		return err
	})
	return resp, err
}

func (s Session) within(ctx context.Context, call func(context.Context) error) error {
	limited, cancel := context.WithTimeout(metadata.NewOutgoingContext(ctx, s.metadata), s.timeout)
	defer cancel()
	err := call(limited)
	if status.Code(err) == codes.DeadlineExceeded && ctx.Err() == nil {
		return rpctypes.ErrGRPCTimeout
	}
	return err
}

// tokenSeparator occurs in no token of etcd or Hawser.
const tokenSeparator = "~"

// Login logs a user in at the source too, and returns a token that holds both clusters' tokens, so
// that it works on every server and after a promotion. If the source gives no verdict, it returns
// the local token: reads work with it, and the source's rejection of it makes clients log in again.
func (s *Source) Login(ctx context.Context, local, user, password string) (string, error) {
	if deadline, ok := ctx.Deadline(); ok {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, time.Until(deadline)/2)
		defer cancel()
	}
	var resp pb.AuthenticateResponse
	err := s.As("").Call(ctx, pb.Auth_Authenticate_FullMethodName, &pb.AuthenticateRequest{Name: user, Password: password}, &resp)
	switch {
	case err == nil:
		return local + tokenSeparator + resp.Token, nil
	case errors.Is(err, rpctypes.ErrGRPCAuthFailed):
		return "", err
	}
	return local, nil
}

// LocalToken returns the part of a token that this cluster issued.
func LocalToken(token string) string {
	local, _, _ := strings.Cut(token, tokenSeparator)
	return local
}
