package proxy

import (
	"context"

	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proxy/admin"
	"github.com/hawser-kv/hawser/proxy/router"
)

// QuotaCharge reports whether a request is subject to the quota and to NOSPACE, and how many bytes
// it counts for.
func QuotaCharge(req *mvcc.Request) (bytes int64, charged bool) {
	if !putsSomething(req) {
		return 0, false
	}
	return putBytes(req), true
}

// Policy is a server's part in prefix quotas. It is safe for concurrent use.
type Policy interface {
	admin.Policy
	// Admit returns router.ErrNoSpace if the puts of a request do not fit into their quotas.
	// Otherwise the caller calls done, unless it is nil, and says whether the result is ambiguous.
	Admit(ctx context.Context, req *mvcc.Request) (done func(ambiguous bool), err error)
}

// withinQuotas runs an authorized request if it fits into the quotas of its prefixes. policy may be nil.
func withinQuotas(ctx context.Context, policy Policy, r *router.Router, req *mvcc.Request) (*mvcc.Result, *router.Share, error) {
	if policy == nil {
		return r.DoShared(ctx, req)
	}
	done, err := policy.Admit(ctx, req)
	if err != nil {
		return nil, nil, err
	}
	res, share, err := r.DoShared(ctx, req)
	if done != nil {
		done(isFailedProposal(err) || err != nil && ctx.Err() != nil)
	}
	return res, share, err
}
