package guard

import (
	"context"
	"slices"
	"time"

	"github.com/hawser-kv/hawser/internal/tenancy"
	"github.com/hawser-kv/hawser/proto/followwire"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proxy/router"
	"github.com/hawser-kv/hawser/proxy/tenant"
)

// This file has the rules for a tenant that moves out (R20), and for a cluster that moves into a tenant (R19).
// AuthView.Allows rejects the writes of a fenced tenant.

// fencedWatchPause delays the rejection of a watcher, because its client reconnects at once.
const fencedWatchPause = 250 * time.Millisecond

// shutOut reports whether a tenant's fence rejects the reads of a call. Their revisions would be ones that the
// tenant's new cluster has yet to use.
func shutOut(ctx context.Context, space tenant.Space) bool {
	return tenancy.Fenced(space.Tenant()) && !followwire.FromFollower(ctx)
}

// CheckFence is for an answer that is complete, and carries no permit: a server learns of a fence before it
// learns of any later revision.
func (g *Guard) CheckFence(ctx context.Context, c *Caller) error {
	if c.InTenant() && shutOut(ctx, g.NewestSpace(c)) {
		return followwire.ErrFenced
	}
	return nil
}

// checkLeaseFence keeps root from revoking a lease of a fenced tenant.
func (c *Caller) checkLeaseFence(ctx context.Context, leases *router.Router, id int64) error {
	tenants := c.View.Tenants()
	if !slices.ContainsFunc(tenants.All(), tenancy.Fenced) {
		return nil
	}
	l, err := leases.GetLease(ctx, placementpb.Unchecked, id, false)
	if t := tenants.ByID(tenancy.LeaseOwner(id, l.Tenant)); err == nil && tenancy.Fenced(t) {
		return tenancy.DepartureConflict(t)
	}
	return err
}

// requireUnshared rejects a call with followwire.UnsharedHeader if there are tenants. Otherwise it marks the caller, so that
// any change of the users makes its permit stale.
func requireUnshared(ctx context.Context, c Caller) (Caller, error) {
	c.unshared = !c.InTenant() && followwire.WantsUnshared(ctx)
	if c.unshared && c.View.Tenants().Len() > 0 {
		return c, followwire.ErrHasTenants
	}
	return c, nil
}
