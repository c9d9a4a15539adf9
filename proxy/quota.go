package proxy

import (
	"context"

	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proxy/admin"
)

// QuotaCharge reports whether a request is subject to the quota and to NOSPACE, and how many bytes
// it counts for.
func QuotaCharge(req *mvcc.Request) (bytes int64, charged bool) {
	if !req.HasPut() { // A full store refuses only puts (etcd/X12).
		return 0, false
	}
	return putBytes(req), true
}

// Policy is a server's part in prefix quotas. It is safe for concurrent use.
type Policy interface {
	admin.Policy
	// HasQuotas reports whether a prefix has a quota, or a tenant one for its history.
	HasQuotas() bool
	// Admit returns router.ErrNoSpace if the puts of a request do not fit into their quotas.
	// Otherwise the caller calls done, unless it is nil, and says whether the result is ambiguous.
	// Before it waits, it calls reserve, and gives up on an error.
	Admit(ctx context.Context, req *mvcc.Request, reserve func() (release func(), err error)) (done func(ambiguous bool), err error)
}

// enterQuotas admits a write to the quotas of its prefixes. It comes before admission, so that a
// write that waits here takes no place in a window; only its memory counts. A caller without
// permission neither spends a quota nor learns of it. Nor does a local write for an unavailable range.
func (s *kvServer) enterQuotas(ctx context.Context, c *caller, req *mvcc.Request, local bool) (done func(ambiguous bool), err error) {
	if !s.Policy.HasQuotas() || !req.HasPut() {
		return nil, nil
	}
	for {
		if err = s.Guard.allow(c, req, false); err == nil {
			if err := s.Router.CheckAvailable(req); err != nil && local {
				return nil, err
			}
			user := c.principal()
			return s.Policy.Admit(ctx, req, func() (func(), error) {
				return s.gate.reserveKeys(ctx, user, req)
			})
		}
		if !s.outdated(ctx, c) {
			return nil, err
		}
		tenant := c.space.ID()
		if *c, err = s.Guard.who(ctx); err != nil {
			return nil, err
		} else if c.space.ID() != tenant {
			return nil, errTenantChanged
		}
	}
}
