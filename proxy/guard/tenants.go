package guard

import (
	"context"

	"github.com/hawser-kv/hawser/proxy/tenant"
)

// This file has the rules for the users of tenants (R15). Package tenant translates their requests.

func spaceOf(v AuthView, user string) tenant.Space { return tenant.Of(v.TenantOf(user)) }

// InTenant reports whether the caller is the user of a tenant.
func (c *Caller) InTenant() bool { return c.Space.ID() != 0 }

// Principal names the caller for admission. The users of a tenant have one share between them.
func (c *Caller) Principal() string {
	if t := c.Space.Tenant(); t != nil {
		return "tenant " + t.Name
	}
	return c.User
}

// AdminOrTenant returns a caller who is root, or the user of a tenant.
func (g *Guard) AdminOrTenant(ctx context.Context) (Caller, error) {
	c, err := g.Authenticated(ctx)
	if err != nil || c.InTenant() {
		return c, err
	}
	return c, g.Count(c.View.Admin(c.User))
}

// MayChangeTenant rejects a tenant's read-only user, for a call that names no key.
func (c *Caller) MayChangeTenant() error {
	if t := c.Space.Tenant(); t != nil {
		return c.mayWrite(t.Prefix, nil)
	}
	return nil
}

// Moved reports whether the caller's tenant has changed since the check, or been replaced by an import. It is for answers that carry
// no permit: the cut with a change reaches a server before the answer to any later request.
// A caller from before authentication was turned on has moved once there is any tenant. A live move replaces nothing (R19).
func (g *Guard) Moved(c *Caller) bool {
	v := g.View()
	if v == c.View {
		return false
	}
	now, was := spaceOf(v, c.User).Tenant(), c.Space.Tenant()
	if c.Move != nil {
		return now.GetId() != was.GetId() || !c.Move.Covers(now)
	}
	return now.GetId() != was.GetId() || now.GetImport() != nil || now.GetCreated() != was.GetCreated() || !c.View.Enabled() && v.Tenants() != nil
}
