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
	return putBytes(req.Put, req.Txn), true
}

// Policy is a server's part in prefix quotas. It is safe for concurrent use.
type Policy interface {
	admin.Policy
	// HasQuotas reports whether a prefix has a quota, or a tenant one for its history.
	HasQuotas() bool
	// Admit returns router.ErrNoSpace if the puts of a request do not fit into their quotas.
	// Otherwise the caller calls done, and says whether the result is ambiguous.
	// Before it waits, it calls reserve, and gives up on an error.
	Admit(ctx context.Context, req *mvcc.Request, reserve func() (release func(), err error)) (done func(ambiguous bool), err error)
}

// passPrefixQuota charges puts to the quotas of their prefixes and of their tenant's history. It comes before admission, so
// that a write that waits here takes no place in a window; only its memory counts. A caller without permission neither
// spends a quota nor learns of it. Nor does a local write for an unavailable range.
func passPrefixQuota(ctx context.Context, k keyCall) (out keyOutcome) {
	s, req := k.s, k.stored
	if !s.Policy.HasQuotas() || !req.HasPut() {
		return k.next(ctx)
	}
	if err := s.authorize(ctx, &k.caller, k.space, req, false); err != nil {
		return keyOutcome{err: err}
	}
	if err := s.Router.CheckAvailable(req); err != nil && k.source == nil {
		return keyOutcome{err: err}
	}
	user := k.caller.principal()
	leave, err := s.Policy.Admit(ctx, req, func() (func(), error) { return s.gate.reserveKeys(ctx, user, req) })
	if err != nil {
		return keyOutcome{err: err}
	}
	defer func() { leave(out.ambiguous) }()
	return k.next(ctx)
}
