package admission

import (
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/hawser-kv/hawser/proto/placementpb"
)

// This file enforces the limits of users and tenants on one server: requests and bytes per second, and
// watchers. The sequencer enforces the limit on leases. Nothing here reads a clock.

// LimitKind names a limit.
type LimitKind int

// The kinds of limits.
const (
	LimitRequests LimitKind = iota
	LimitBytes
	LimitWatchers
	LimitLeases
	// LimitKinds is their number.
	LimitKinds
)

func (k LimitKind) String() string { return [...]string{"requests", "bytes", "watchers", "leases"}[k] }

// UserLimiter has the state of all users. It is safe for concurrent use, and its zero value limits nobody.
type UserLimiter struct {
	// rates has the users with a rate limit. It is immutable, and nil without any.
	rates    atomic.Pointer[map[string]*UserRate]
	policy   atomic.Pointer[placementpb.Policy]
	rejected [LimitKinds]atomic.Uint64

	mu sync.Mutex
	// watchers counts those of all users, so that a new limit includes the existing ones.
	watchers Ledger[string]
}

// Set takes a policy, which may be nil. Calls must not overlap.
func (l *UserLimiter) Set(p *placementpb.Policy) {
	l.policy.Store(p)
	rates := map[string]*UserRate{}
	for _, limit := range p.GetLimits() {
		requests, bytes := limit.GetRequestsPerSecond(), limit.GetBytesPerSecond()
		if old := l.Rate(limit.User); old != nil && old.requests.perSecond == float64(requests) && old.bytes.perSecond == float64(bytes) {
			rates[limit.User] = old
		} else if requests > 0 || bytes > 0 {
			rates[limit.User] = l.newRate(requests, bytes)
		}
	}
	if len(rates) == 0 {
		l.rates.Store(nil)
		return
	}
	l.rates.Store(&rates)
}

// OfTenant returns the name under which the limiter knows all users of a tenant together. No user has
// it, because it is not UTF-8.
func OfTenant(t *placementpb.Tenant) string { return "\xff" + t.Name }

// WithTenants returns a policy for Set that also has the limits of tenants. p may be nil.
func WithTenants(p *placementpb.Policy, tenants *placementpb.TenantSet) *placementpb.Policy {
	all := &placementpb.Policy{Limits: slices.Clone(p.GetLimits())}
	for _, t := range tenants.All() {
		if l := t.Limit; l != nil {
			all.Limits = append(all.Limits, &placementpb.UserLimit{User: OfTenant(t), RequestsPerSecond: l.RequestsPerSecond, BytesPerSecond: l.BytesPerSecond, Watchers: l.Watchers})
		}
	}
	slices.SortFunc(all.Limits, func(a, b *placementpb.UserLimit) int { return strings.Compare(a.User, b.User) })
	return all
}

// LimitsRates reports whether any user has a rate limit.
func (l *UserLimiter) LimitsRates() bool { return l.rates.Load() != nil }

// Rate returns a user's rate limit, or nil.
func (l *UserLimiter) Rate(user string) *UserRate {
	if rates := l.rates.Load(); rates != nil {
		return (*rates)[user]
	}
	return nil
}

// CountRejection counts a request that a limit has rejected.
func (l *UserLimiter) CountRejection(k LimitKind) { l.rejected[k].Add(1) }

// Rejected returns how many requests a kind of limit has rejected.
func (l *UserLimiter) Rejected(k LimitKind) uint64 { return l.rejected[k].Load() }

// AddWatcher counts a watcher of a user, unless that would exceed the limit.
func (l *UserLimiter) AddWatcher(user string) (remove func(), ok bool) {
	limit := l.policy.Load().LimitOf(user).GetWatchers()
	l.mu.Lock()
	defer l.mu.Unlock()
	if limit > 0 && l.watchers.Of(user) >= limit {
		l.CountRejection(LimitWatchers)
		return nil, false
	}
	l.watchers.Add(user, 1)
	return func() {
		l.mu.Lock()
		defer l.mu.Unlock()
		l.watchers.Add(user, -1)
	}, true
}
