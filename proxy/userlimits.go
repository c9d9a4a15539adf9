package proxy

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/proxy/router"
	"github.com/hawser-kv/hawser/proxy/userlimit"
)

var errUserRate = fmt.Errorf("%w: the user's rate limit is reached", router.ErrTooManyRequests)

// userRates applies the users' rate limits to calls.
type userRates struct {
	limiter *userlimit.Limiter
	guard   *Guard
}

// rateLimited reports whether a method counts against a rate limit. Administration does not, so
// that a limit can always be lifted, nor do keep-alives and health checks. Watchers count when
// they are created.
func rateLimited(method string) bool {
	if method == pb.Lease_LeaseKeepAlive_FullMethodName || method == pb.KV_Compact_FullMethodName {
		return false
	}
	service, _, _ := strings.Cut(strings.TrimPrefix(method, "/"), "/")
	switch service {
	case "etcdserverpb.KV", "etcdserverpb.Lease", "v3lockpb.Lock", "v3electionpb.Election":
		return true
	}
	return false
}

// rates are the rate limits of a user and of its tenant, as far as they have any.
type rates []*userlimit.Rate

// limited returns the names under which the limiter knows a caller. The user comes first, so that
// what its own limit rejects costs the tenant nothing.
func (c *caller) limited() []string {
	if t := c.space.Tenant(); t != nil {
		return []string{c.User, userlimit.OfTenant(t)}
	}
	return []string{c.User}
}

func ratesOf(l *userlimit.Limiter, c *caller) (all rates) {
	for _, name := range c.limited() {
		if r := l.Rate(name); r != nil {
			all = append(all, r)
		}
	}
	return all
}

// of returns the caller's rate limits, or nil. The handler rejects a token that is invalid.
// A compaction is administration, unless a tenant asks for it.
func (u userRates) of(ctx context.Context, method string) rates {
	compacts := method == pb.KV_Compact_FullMethodName
	if !u.limiter.LimitsRates() || !rateLimited(method) && !compacts {
		return nil
	}
	c, _ := u.guard.who(ctx)
	if compacts && c.space.ID() == 0 {
		return nil
	}
	return ratesOf(u.limiter, &c)
}

func (rs rates) size(message any) int {
	if m, ok := message.(proto.Message); ok && slices.ContainsFunc(rs, (*userlimit.Rate).CountsBytes) {
		return proto.Size(m)
	}
	return 0
}

// admit charges a request, which may be nil, unless a limit is reached.
func (rs rates) admit(request any) bool {
	now, size := time.Now(), rs.size(request)
	return !slices.ContainsFunc(rs, func(r *userlimit.Rate) bool { return !r.Admit(now, size) })
}

func (rs rates) charge(response any) {
	now, size := time.Now(), rs.size(response)
	for _, r := range rs {
		r.Charge(now, size)
	}
}

func (u userRates) unary(ctx context.Context, req any, info *grpc.UnaryServerInfo, handler grpc.UnaryHandler) (any, error) {
	rate := u.of(ctx, info.FullMethod)
	if rate == nil {
		return handler(ctx, req)
	}
	// A health check is a get. Its response is charged, because its key may hold anything.
	r, isRange := req.(*pb.RangeRequest)
	if probe := isRange && isHealthProbe(r); !probe && !rate.admit(req) {
		return nil, toGRPC(errUserRate)
	}
	resp, err := handler(ctx, req)
	if err == nil {
		rate.charge(resp)
	}
	return resp, err
}

func (u userRates) stream(srv any, ss grpc.ServerStream, info *grpc.StreamServerInfo, handler grpc.StreamHandler) error {
	rate := u.of(ss.Context(), info.FullMethod)
	if rate == nil {
		return handler(srv, ss)
	}
	if !rate.admit(nil) {
		return toGRPC(errUserRate)
	}
	return handler(srv, chargedStream{ss, rate})
}

// chargedStream charges a user for the responses of a stream.
type chargedStream struct {
	grpc.ServerStream
	rate rates
}

func (s chargedStream) SendMsg(m any) error {
	s.rate.charge(m)
	return s.ServerStream.SendMsg(m)
}

// watcherLimit returns the function by which a watcher asks for a place among those of its user and
// its tenant, or nil if there is no user.
func watcherLimit(ctx context.Context, l *userlimit.Limiter, c caller, log *refusalLog) func() (release func(), ok bool) {
	if l == nil || c.User == "" {
		return nil
	}
	return func() (func(), bool) {
		if !ratesOf(l, &c).admit(nil) {
			log.failed(ctx, pb.Watch_Watch_FullMethodName, nil, toGRPC(errUserRate))
			return nil, false
		}
		var held []func()
		release := func() {
			for _, remove := range held {
				remove()
			}
		}
		for _, name := range c.limited() {
			remove, ok := l.AddWatcher(name)
			if !ok {
				release()
				log.failed(ctx, pb.Watch_Watch_FullMethodName, nil, &refusal{errTooManyRequests, watcherCount})
				return nil, false
			}
			held = append(held, remove)
		}
		return release, true
	}
}
