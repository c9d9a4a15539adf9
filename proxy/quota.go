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

// ChargePrefixQuota charges puts to the quotas of their prefixes and of their tenant's history. It comes before admission, so
// that a write that waits here takes no place in a window; only its memory counts. A caller without permission neither
// spends a quota nor learns of it. Nor does a write for an unavailable range.
func ChargePrefixQuota(ctx context.Context, k KeyCall) KeyOutcome {
	if !k.hasPrefixQuota() {
		return k.Next(ctx)
	}
	return k.chargePrefixQuota(ctx, k.s.Router.CheckAvailable)
}

// ChargePrefixQuotaRemote is ChargePrefixQuota for a write that another cluster runs, which needs no range of this one.
func ChargePrefixQuotaRemote(ctx context.Context, k KeyCall) KeyOutcome {
	if !k.hasPrefixQuota() {
		return k.Next(ctx)
	}
	return k.chargePrefixQuota(ctx, func(*mvcc.Request) error { return nil })
}

// hasPrefixQuota reports whether a write may concern the quota of a prefix.
func (k *KeyCall) hasPrefixQuota() bool { return k.s.Policy.HasQuotas() && k.Stored.HasPut() }

// chargePrefixQuota passes a write on if its caller may make it, checkAvailable has no error, and its puts fit.
func (k *KeyCall) chargePrefixQuota(ctx context.Context, checkAvailable func(*mvcc.Request) error) (out KeyOutcome) {
	s, req := k.s, k.Stored
	if err := s.Guard.Authorize(ctx, s.Router, &k.Caller, req, false); err != nil {
		return KeyOutcome{Err: err}
	}
	if err := checkAvailable(req); err != nil {
		return KeyOutcome{Err: err}
	}
	user := k.Caller.Principal()
	leave, err := s.Policy.Admit(ctx, req, func() (func(), error) { return s.admitter.reserveKeys(ctx, user, req) })
	if err != nil {
		return KeyOutcome{Err: err}
	}
	defer func() { leave(out.Ambiguous) }()
	return k.Next(ctx)
}
