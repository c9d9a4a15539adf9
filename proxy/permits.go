package proxy

import (
	"github.com/hawser-kv/hawser/internal/access"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proxy/tenant"
)

// This file keeps the changes of other users from restarting a request (R9).

// permit returns what a request carries that the caller may make. A denial is confirmed with the view's
// plain permit instead. shared says that the request names a lease or a past revision: for a caller
// outside the tenants, each new tenant takes some of these.
func (g *Guard) permit(c *caller, shared bool) uint64 {
	if !c.unshared {
		return access.PersonalPermit(c.view.Permit(), c.User, shared && c.space.ID() == 0)
	}
	return c.view.Permit()
}

// permitFor is permit for a request of the KV service. That of an import ends with any change, such as a new attempt.
func (g *Guard) permitFor(c *caller, req *mvcc.Request, leases []int64) uint64 {
	if req.Import != nil {
		return c.view.Permit()
	}
	return g.permit(c, len(leases) > 0 || tenant.NamesRevision(req))
}
