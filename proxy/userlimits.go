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

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proxy/admission"
	"github.com/hawser-kv/hawser/proxy/guard"
	"github.com/hawser-kv/hawser/proxy/router"
	"github.com/hawser-kv/hawser/proxy/spill"
	"github.com/hawser-kv/hawser/proxy/watch"
)

var errUserRate = fmt.Errorf("%w: the user's rate limit is reached", router.ErrTooManyRequests)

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

// limitedForTenants has the other calls of a tenant's users that count. Their keep-alives do not, nor do logins,
// in which anybody can name the user.
var limitedForTenants = map[string]bool{
	pb.KV_Compact_FullMethodName: true, pb.Cluster_MemberList_FullMethodName: true, pb.Auth_AuthStatus_FullMethodName: true,
	pb.Maintenance_Status_FullMethodName: true, pb.Maintenance_Snapshot_FullMethodName: true, pb.Maintenance_Alarm_FullMethodName: true,
	adminpb.Admin_ServerInfo_FullMethodName: true, adminpb.Admin_Backup_FullMethodName: true,
}

// rates are the rate limits of a user and of its tenant, as far as they have any.
type rates []*admission.UserRate

// limitedNames returns the names under which the limiter knows a caller. The user comes first, so that
// what its own limit rejects costs the tenant nothing.
func limitedNames(c *guard.Caller) []string {
	if t := c.Space.Tenant(); t != nil {
		return []string{c.User, admission.OfTenant(t)}
	}
	return []string{c.User}
}

func ratesOf(l *admission.UserLimiter, c *guard.Caller) rates { return rates(nil).with(l, c) }

// with appends a caller's rate limits.
func (rs rates) with(l *admission.UserLimiter, c *guard.Caller) rates {
	if r := l.Rate(c.User); r != nil {
		rs = append(rs, r)
	}
	if t := c.Space.Tenant(); t != nil {
		if r := l.Rate(admission.OfTenant(t)); r != nil {
			rs = append(rs, r)
		}
	}
	return rs
}

// ratesFor returns the caller's rate limits, or nil. The handler rejects a token that is invalid.
func (s *calls) ratesFor(ctx context.Context, method string) rates {
	if !s.Limiter.LimitsRates() || !rateLimited(method) && !limitedForTenants[method] {
		return nil
	}
	c, _ := s.Guard.Who(ctx)
	if limitedForTenants[method] && !c.InTenant() {
		return nil
	}
	return ratesOf(s.Limiter, &c)
}

func (rs rates) size(message any) int {
	if m, ok := message.(proto.Message); ok && slices.ContainsFunc(rs, (*admission.UserRate).CountsBytes) {
		return proto.Size(m) + spill.Bytes(m)
	}
	return 0
}

// admit charges a request, which may be nil, unless a limit is reached.
func (rs rates) admit(request any) bool {
	now, size := time.Now(), rs.size(request)
	return !slices.ContainsFunc(rs, func(r *admission.UserRate) bool { return !r.Admit(now, size) })
}

// admitProbe reports whether a request is a health check that passes without a charge.
func (rs rates) admitProbe(request any) bool {
	get, isRange := request.(*pb.RangeRequest)
	_, isAlarm := request.(*pb.AlarmRequest) // `etcdctl endpoint health` lists them
	return (isAlarm || isRange && IsHealthProbe(get)) && !slices.ContainsFunc(rs, func(r *admission.UserRate) bool { return !r.TakeProbe(time.Now()) })
}

// charge counts a response, and the work that it shows.
func (rs rates) charge(response any) {
	w := workOfResponse(response)
	w.bytes = int64(rs.size(response))
	rs.spend(w)
}

func (rs rates) spend(w work) {
	now := time.Now()
	for _, r := range rs {
		r.Spend(now, w.furtherRequests(), w.bytes)
	}
}

func (rs rates) spendEvents(bytes int) {
	for _, r := range rs {
		r.SpendEvents(time.Now(), int64(bytes))
	}
}

// pace waits until a stream of the caller may send again, and returns the caller's rate limits in place of rs.
// It looks them up after each pause, so a limit that is lifted ends the wait.
func (rs rates) pace(ctx context.Context, l *admission.UserLimiter, c *guard.Caller, pauseOf func(*admission.UserRate, time.Time) time.Duration) (rates, error) {
	for {
		if rs = rs[:0]; c == nil || !l.LimitsRates() {
			return rs, nil
		}
		var pause time.Duration
		rs = rs.with(l, c)
		for _, r := range rs {
			pause = max(pause, pauseOf(r, time.Now()))
		}
		if pause == 0 {
			return rs, nil
		}
		if !background.Sleep(ctx, pause) {
			return rs, ctx.Err()
		}
	}
}

// limitUnary limits a call. The response of a health check is charged too, because its key may hold anything.
func (s *calls) limitUnary(ctx context.Context, method string, req any, handler grpc.UnaryHandler) (any, error) {
	rate := s.ratesFor(ctx, method)
	if rate == nil {
		return handler(ctx, req)
	}
	if !rate.admitProbe(req) && !rate.admit(req) {
		return nil, ToGRPC(errUserRate)
	}
	resp, err := handler(ctx, req)
	if err == nil {
		rate.charge(resp)
	}
	return resp, err
}

// limitStream limits a streaming call. A snapshot or a backup is paced, because its debt would lock the tenant out for long.
func (s *calls) limitStream(srv any, ss grpc.ServerStream, method string, handler grpc.StreamHandler) error {
	rate := s.ratesFor(ss.Context(), method)
	if rate == nil {
		return handler(srv, ss)
	}
	if !rate.admit(nil) {
		return ToGRPC(errUserRate)
	}
	var paced *guard.Caller
	if method == pb.Maintenance_Snapshot_FullMethodName || method == adminpb.Admin_Backup_FullMethodName {
		c, _ := s.Guard.Who(ss.Context())
		paced = &c
	}
	return handler(srv, sendingStream{ss, func(m any) (err error) {
		if paced != nil {
			if rate, err = rate.pace(ss.Context(), s.Limiter, paced, (*admission.UserRate).Pause); err != nil {
				return err
			}
		}
		rate.charge(m)
		return ss.SendMsg(m)
	}})
}

// watcherLimit returns the function by which a watcher asks for a place among those of its user and
// its tenant. A caller without a user has none.
func watcherLimit(ctx context.Context, l *admission.UserLimiter, c guard.Caller, log *refusalLog) watch.Admit {
	if c.User == "" {
		return watch.AdmitAll
	}
	return func() (func(), bool) {
		if !ratesOf(l, &c).admit(nil) {
			log.failed(ctx, pb.Watch_Watch_FullMethodName, nil, ToGRPC(errUserRate))
			return nil, false
		}
		var held []func()
		release := func() {
			for _, remove := range held {
				remove()
			}
		}
		for _, name := range limitedNames(&c) {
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
