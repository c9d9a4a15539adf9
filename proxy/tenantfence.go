package proxy

import (
	"context"
	"slices"
	"strconv"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"github.com/hawser-kv/hawser/internal/tenancy"
	"github.com/hawser-kv/hawser/proto/followwire"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proxy/router"
	"github.com/hawser-kv/hawser/proxy/tenant"
)

// This file has the guard's rules for a tenant that moves out (R20), and for a cluster that moves into a tenant (R19).
// AuthView.Allows rejects the writes of a fenced tenant.

// fencedWatchPause delays the rejection of a watcher, because its client reconnects at once.
const fencedWatchPause = 250 * time.Millisecond

var errOtherTenant = status.Error(codes.FailedPrecondition,
	"hawser: the follower's user has left the tenant that it follows, or an import has replaced that tenant")

// shutOut reports whether a tenant's fence rejects the reads of a call. Their revisions would be ones that the
// tenant's new cluster has yet to use.
func shutOut(ctx context.Context, space tenant.Space) bool {
	return tenancy.Fenced(space.Tenant()) && !followwire.FromFollower(ctx)
}

// checkFence is for an answer that is complete, and carries no permit: a server learns of a fence before it
// learns of any later revision.
func (g *Guard) checkFence(ctx context.Context, c *caller) error {
	if c.space.ID() != 0 && shutOut(ctx, g.newestSpace(c)) {
		return followwire.ErrFenced
	}
	return nil
}

// checkLeaseFence keeps root from revoking a lease of a fenced tenant.
func (c *caller) checkLeaseFence(ctx context.Context, leases *router.Router, id int64) error {
	tenants := c.view.Tenants()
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
func requireUnshared(ctx context.Context, c caller) (caller, error) {
	c.unshared = c.space.ID() == 0 && followwire.WantsUnshared(ctx)
	if c.unshared && c.view.Tenants().Len() > 0 {
		return c, followwire.ErrHasTenants
	}
	return c, nil
}

// checkDeparture rejects a call whose tenancy.DepartureHeader names another tenant than the caller's.
func (cfg *Config) checkDeparture(ctx context.Context) error {
	if named := metadata.ValueFromIncomingContext(ctx, tenancy.DepartureHeader); len(named) > 0 {
		// The handler reports a missing or bad token.
		if c, _ := cfg.Guard.who(ctx); (c.User != "" || !c.view.Enabled()) && named[0] != strconv.FormatUint(tenancy.DepartureClusterID(cfg.ClusterID, c.space.Tenant()), 16) {
			return errOtherTenant
		}
	}
	return nil
}
