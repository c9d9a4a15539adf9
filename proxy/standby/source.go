package standby

import (
	"context"
	"errors"
	"strings"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/proxy/auth"
)

// GatewayHeader makes etcd and Hawser ignore the name in the connection's certificate.
const GatewayHeader = "grpcgateway-accept"

// A call whose token the source rejects is repeated after each of a few growing pauses.
const firstTokenPause, lastTokenPause = 5 * time.Millisecond, 80 * time.Millisecond

// unreachable keeps a client from taking the source's connection errors for those of its own endpoint.
const unreachable = "hawser: this follower cannot reach its source: "

// SourceConfig configures a Source. The caller closes the connections.
type SourceConfig struct {
	// Members has a pair of connections for each endpoint, so that calls can avoid a member that has no leader or
	// does not answer.
	Members []Member
	// OwnLogin forwards every call as the follower's user, because the clusters do not have the same users.
	OwnLogin bool
	// RefuseAnonymous is set if the source demands a certificate and this server does not.
	RefuseAnonymous bool
	// AuthOutdated asks for the source's users, which have changed since an auth revision.
	AuthOutdated func(ctx context.Context, revision uint64)
	// IsFenced reports whether an error proves that a fence kept a request from having any effect.
	IsFenced func(error) bool
	// Copied returns a revision that the source is known to have had. Answers that show a loss of
	// revisions are then withheld.
	Copied func() int64
	// Timeout bounds each call.
	Timeout time.Duration
}

// Source is the cluster to which requests are forwarded.
type Source struct {
	// OwnLogin is that of the configuration. The server must then check each caller itself.
	OwnLogin bool

	follower Session
	cfg      SourceConfig
	callers  pool
	revision shared[int64]
	water    highWater
	// reporting is set during a call of cfg.AuthOutdated.
	reporting atomic.Bool
}

// NewSource returns a source. It makes no call.
func NewSource(cfg SourceConfig) *Source {
	ranked := new(ranking)
	s := &Source{OwnLogin: cfg.OwnLogin, cfg: cfg, callers: pool{ranking: ranked}}
	s.follower = Session{source: s, pool: pool{ranking: ranked}, metadata: requireLeader(), ownLogin: true}
	for i, m := range cfg.Members {
		ranked.order = append(ranked.order, i)
		s.callers.conns, s.follower.pool.conns = append(s.callers.conns, m.Callers), append(s.follower.pool.conns, m.Follower)
	}
	s.water.copied, s.water.current, s.revision.query = cfg.Copied, s.revision.get, s.queryRevision
	return s
}

// requireLeader makes a member without a leader reject a call, instead of holding it.
func requireLeader() metadata.MD {
	return metadata.Pairs(rpctypes.MetadataRequireLeaderKey, rpctypes.MetadataHasLeader)
}

// RefusesAnonymous reports whether calls must not be forwarded for a client who is no known user.
func (s *Source) RefusesAnonymous() bool { return s.cfg.RefuseAnonymous }

// AuthOutdated reports that the source's users have changed since an auth revision. It is dropped
// while another report is on its way.
func (s *Source) AuthOutdated(ctx context.Context, revision uint64) {
	if s.reporting.CompareAndSwap(false, true) {
		defer s.reporting.Store(false)
		s.cfg.AuthOutdated(ctx, revision)
	}
}

// queryRevision returns the source's current one. It keeps a client from taking the failure of this query, such as a
// rejected login, for that of its own request.
func (s *Source) queryRevision(ctx context.Context) (int64, error) {
	session, resp := s.follower, new(pb.RangeResponse)
	session.ownLogin = false
	err := session.within(ctx, func(ctx context.Context) error {
		return session.pool.hedged(ctx, pb.KV_Range_FullMethodName, &pb.RangeRequest{Key: []byte{0}, CountOnly: true}, resp)
	})
	if err == nil || s.cfg.IsFenced(err) || strings.HasPrefix(status.Convert(err).Message(), unreachable) {
		return resp.Header.GetRevision(), err
	}
	return 0, status.Error(codes.Unavailable, "hawser: this follower cannot query its source: "+status.Convert(err).Message())
}

// Session makes calls at the source under one identity.
type Session struct {
	source   *Source
	pool     pool
	metadata metadata.MD
	// ownLogin is set if a client's calls are made as the follower's user.
	ownLogin bool
}

// As returns the session of a client's token, or an anonymous one if that is empty. The source
// checks its permissions, and never takes it for the user of the follower's certificate.
// With OwnLogin, it returns the follower's session instead.
func (s *Source) As(token string) Session {
	if s.OwnLogin {
		return s.follower
	}
	md := requireLeader()
	md.Set(GatewayHeader, "*/*")
	token = auth.SourceToken(token)
	if token != "" {
		md.Set(rpctypes.TokenFieldNameGRPC, token)
	}
	return Session{source: s, pool: s.callers, metadata: md}
}

// Call makes a unary call, which takes effect at most once.
func (s Session) Call(ctx context.Context, method string, req, resp any, opts ...grpc.CallOption) error {
	return s.source.water.check(ctx, func() (any, error) {
		return resp, s.within(ctx, func(ctx context.Context) error {
			return s.pool.once(ctx, func(conn grpc.ClientConnInterface) error { return conn.Invoke(ctx, method, req, resp, opts...) })
		})
	})
}

// KeepAlive renews a lease. A stream of one request and its response is a unary call to gRPC, so the connection
// logs in again if it has to.
func (s Session) KeepAlive(ctx context.Context, id int64) (*pb.LeaseKeepAliveResponse, error) {
	resp := new(pb.LeaseKeepAliveResponse)
	return resp, s.source.water.check(ctx, func() (any, error) {
		return resp, s.within(ctx, func(ctx context.Context) error {
			return s.pool.hedged(ctx, pb.Lease_LeaseKeepAlive_FullMethodName, &pb.LeaseKeepAliveRequest{ID: id}, resp)
		})
	})
}

// rejectsLogin reports whether the source did not accept a call's token or password.
func rejectsLogin(err error) bool {
	return errors.Is(err, rpctypes.ErrGRPCInvalidAuthToken) || errors.Is(err, rpctypes.ErrGRPCAuthOldRevision) ||
		errors.Is(err, rpctypes.ErrGRPCUserEmpty) || errors.Is(err, rpctypes.ErrGRPCAuthFailed)
}

func (s Session) within(ctx context.Context, call func(context.Context) error) error {
	limited, cancel := background.WithTimeout(metadata.NewOutgoingContext(ctx, s.metadata), s.source.cfg.Timeout)
	defer cancel()
	err := call(limited)
	// The call has had no effect, and the member may not have applied the login yet.
	for pause := firstTokenPause; errors.Is(err, rpctypes.ErrGRPCInvalidAuthToken) && pause <= lastTokenPause; pause *= 4 {
		if !background.Sleep(limited, pause) {
			return err
		}
		err = call(limited)
	}
	switch answer := status.Convert(err); {
	case answer.Code() == codes.DeadlineExceeded && ctx.Err() == nil:
		return rpctypes.ErrGRPCTimeout
	case answer.Code() == codes.Unavailable && !fromServer(answer), s.ownLogin && rejectsLogin(err):
		return status.Error(codes.Unavailable, unreachable+answer.Message())
	}
	return err
}

// Login logs a user in at the source too, and returns a token that holds both clusters' tokens, so
// that it works on every server and after a promotion. If the source gives no verdict, it returns
// the local token: reads work with it, and the source's rejection of it makes clients log in again.
func (s *Source) Login(ctx context.Context, local, user, password string) (string, error) {
	if s.OwnLogin {
		return local, nil
	}
	if deadline, ok := ctx.Deadline(); ok {
		var cancel context.CancelFunc
		ctx, cancel = background.WithTimeout(ctx, deadline.Sub(background.RuntimeOf(ctx).Now())/2)
		defer cancel()
	}
	var resp pb.AuthenticateResponse
	err := s.As("").Call(ctx, pb.Auth_Authenticate_FullMethodName, &pb.AuthenticateRequest{Name: user, Password: password}, &resp)
	switch {
	case err == nil:
		return auth.JoinTokens(local, resp.Token), nil
	case errors.Is(err, rpctypes.ErrGRPCAuthFailed):
		return "", err
	}
	return local, nil
}
