package placementpb

import (
	"bytes"
	"slices"
	"strings"
)

// Bounds on a Policy, which every server receives whole after each change.
const (
	MaxQuotas           = 4096
	MaxLimits           = 4096
	MaxQuotaPrefixBytes = 256
	MaxLimitUserBytes   = 256
	// MaxPolicyValue keeps sums of quotas and usage far from overflowing.
	MaxPolicyValue = 1 << 60
)

// FindQuota returns the position of the quota for exactly this prefix, or where it would be.
func (p *Policy) FindQuota(prefix []byte) (at int, found bool) {
	return slices.BinarySearchFunc(p.GetQuotas(), prefix, func(q *PrefixQuota, prefix []byte) int { return bytes.Compare(q.Prefix, prefix) })
}

// QuotaOf returns the position of the quota that covers a key, or -1.
func (p *Policy) QuotaOf(key []byte) int {
	at, found := p.FindQuota(key)
	switch {
	case found:
		return at
	case at > 0 && bytes.HasPrefix(key, p.Quotas[at-1].Prefix):
		return at - 1
	}
	return -1
}

// FindLimit returns the position of a user's limit, or where it would be.
func (p *Policy) FindLimit(user string) (at int, found bool) {
	return slices.BinarySearchFunc(p.GetLimits(), user, func(l *UserLimit, user string) int { return strings.Compare(l.User, user) })
}

// LimitOf returns a user's limit, or nil.
func (p *Policy) LimitOf(user string) *UserLimit {
	if at, found := p.FindLimit(user); found {
		return p.Limits[at]
	}
	return nil
}
