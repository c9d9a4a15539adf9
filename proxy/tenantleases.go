package proxy

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"math/rand/v2"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/hawser-kv/hawser/internal/tenancy"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proxy/router"
	"github.com/hawser-kv/hawser/proxy/tenant"
)

// This file has the guard's rules for the leases of tenants (R15). Ids are stored ones.

// inOwnBlock reports whether the id alone shows that a lease, if it exists, is of the caller's tenant.
func (c *caller) inOwnBlock(id int64) bool {
	return c.space.ID() != 0 && placementpb.LeaseBlock(id) == c.space.ID()
}

// mayName keeps the tenants' blocks from the users outside all tenants, whether or not the lease exists.
func (c *caller) mayName(id int64) error {
	if c.view.Tenants().OfLease(id) != nil && c.space.ID() == 0 && c.view.Admin(c.User) != nil {
		return errPermissionDenied
	}
	return nil
}

// mayUse checks the tenant of a lease that exists. For a tenant's user, nobody else's lease does.
func (c *caller) mayUse(id int64, l router.Lease) error {
	switch {
	case c.sees(tenancy.LeaseOwner(id, l.Tenant)):
		return nil
	case c.space.ID() != 0:
		return mvcc.ErrLeaseNotFound
	}
	return errPermissionDenied
}

// sees reports whether the caller may know of the leases of a tenant, which need not exist.
func (c *caller) sees(tenant uint64) bool {
	if c.space.ID() != 0 {
		return tenant == c.space.ID()
	}
	return c.view.Tenants().ByID(tenant) == nil || c.view.Admin(c.User) == nil
}

// mayRevoke checks the tenant of a lease. It asks the sequencer unless the id tells enough.
func (g *Guard) mayRevoke(ctx context.Context, leases *router.Router, c *caller, id int64) error {
	err := g.count(cmp.Or(c.mayName(id), c.mayChangeTenant()))
	if err != nil || c.inOwnBlock(id) {
		return err
	}
	if c.view.Admin(c.User) == nil {
		return c.checkLeaseFence(ctx, leases, id)
	}
	// Without a secret, all leases of tenants are in blocks. A new one makes the revoke's permit stale (R9).
	hasSecret := func(t *placementpb.Tenant) bool { return len(t.LeaseSecret) > 0 }
	if c.space.ID() == 0 && !slices.ContainsFunc(c.view.Tenants().All(), hasSecret) {
		return nil
	}
	l, err := leases.GetLease(ctx, placementpb.Unchecked, id, false)
	if err != nil {
		return err
	}
	return g.count(c.mayUse(id, l))
}

// mayAttach keeps the leases of a tenant's block to that tenant's keys, so its users need no check per key. The
// keys of a tenant with a secret are exempt, because its wide ids are stored anywhere: mayLease checks those.
func (c *caller) mayAttach(r *pb.PutRequest) error {
	tenants := c.view.Tenants()
	if holder := tenants.OfLease(r.Lease); holder != nil && !holder.Covers(r.Key, nil) && tenancy.PresumedLeaseOwner(tenants, r.Lease, r.Key) == 0 {
		return errPermissionDenied
	}
	return c.mayName(r.Lease)
}

// newLeaseID draws an id for a lease, as the caller sees it.
func (c *caller) newLeaseID() int64 {
	if c.space.ID() != 0 {
		return 1 + rand.Int64N(placementpb.TenantLeaseIDs-1)
	}
	for {
		if id := rand.Int64(); id != 0 && c.view.Tenants().OfLease(id) == nil {
			return id
		}
	}
}

// addLeaseSecret lets the caller's tenant use wide ids. The server's copy has the secret afterwards.
func (g *Guard) addLeaseSecret(ctx context.Context, r *router.Router, c *caller) error {
	if err := c.mayChangeTenant(); err != nil {
		return g.count(err)
	}
	_, err := r.ChangeAuth(ctx, c.User, &placementpb.AuthChange{Change: &placementpb.AuthChange_Tenant{Tenant: tenancy.AddLeaseSecret(c.space.Tenant())}})
	return err
}

// sameSpace reports whether two spaces translate alike.
func sameSpace(a, b tenant.Space) bool {
	return a.ID() == b.ID() && a.Tenant().GetCreated() == b.Tenant().GetCreated() && bytes.Equal(a.Tenant().GetLeaseSecret(), b.Tenant().GetLeaseSecret())
}

// newestSpace returns the space of the caller's tenant with any secret that it has got since the check.
func (g *Guard) newestSpace(c *caller) tenant.Space {
	if t := g.auth.View().Tenants().ByID(c.space.ID()); t != nil {
		return tenant.Of(t)
	}
	return c.space
}

// missedLease reports whether a lease may have been missed because its id was translated without the secret. The
// cut with that reaches a server before the sequencer's answer.
func (g *Guard) missedLease(c *caller, err error) bool {
	return errors.Is(err, mvcc.ErrLeaseNotFound) && !sameSpace(c.space, g.newestSpace(c))
}
