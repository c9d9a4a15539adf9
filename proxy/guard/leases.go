package guard

import (
	"cmp"
	"context"
	"errors"
	"math/rand/v2"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/hawser-kv/hawser/internal/tenancy"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/followwire"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proxy/router"
	"github.com/hawser-kv/hawser/proxy/tenant"
)

// This file has the rules for leases, of which a tenant's users see only their own (R15). Ids are stored ones.

// MayLease says whether the caller may read, or write, all keys of a lease: who may not
// end it may not use it either (etcd/L5, etcd/L8). It asks for them again, as the caller
// is, when authentication changes meanwhile. A lease that does not live is nobody's.
// The id is a stored one. A tenant's lease is for its users alone, whatever its keys, and they get
// mvcc.ErrLeaseNotFound for any other that lives (R15).
func (g *Guard) MayLease(ctx context.Context, leases *router.Router, c *Caller, id int64, write bool) error {
	for {
		if !c.View.Enabled() || c.View.Admin(c.User) == nil {
			return nil
		}
		err := c.MayName(id)
		if err == nil && write {
			err = c.MayChangeTenant()
		}
		if err != nil || c.inOwnBlock(id) {
			return g.Count(err)
		}
		l, err := leases.GetLease(ctx, g.Permit(c, true), id, !c.InTenant())
		switch {
		case errors.Is(err, mvcc.ErrLeaseNotFound):
			return nil
		case err == nil:
			return g.Count(cmp.Or(c.mayUse(id, l), c.MayAll(l.Keys, write)))
		case !g.Again(ctx, c, err):
			return err
		}
		if *c, err = g.Authenticated(ctx); err != nil {
			return err
		}
	}
}

// inOwnBlock reports whether the id alone shows that a lease, if it exists, is of the caller's tenant.
func (c *Caller) inOwnBlock(id int64) bool {
	return c.InTenant() && placementpb.LeaseBlock(id) == c.Space.ID()
}

// MayName keeps the tenants' blocks from the users outside all tenants, whether or not the lease exists.
func (c *Caller) MayName(id int64) error {
	if c.View.Tenants().OfLease(id) != nil && !c.InTenant() && c.View.Admin(c.User) != nil {
		return ErrPermissionDenied
	}
	return nil
}

// mayUse checks the tenant of a lease that exists. For a tenant's user, nobody else's lease does.
func (c *Caller) mayUse(id int64, l router.Lease) error {
	switch {
	case c.sees(tenancy.LeaseOwner(id, l.Tenant)):
		return nil
	case c.InTenant():
		return mvcc.ErrLeaseNotFound
	}
	return ErrPermissionDenied
}

// sees reports whether the caller may know of the leases of a tenant, which need not exist.
func (c *Caller) sees(tenant uint64) bool {
	if c.InTenant() {
		return tenant == c.Space.ID()
	}
	return c.View.Tenants().ByID(tenant) == nil || c.View.Admin(c.User) == nil
}

// MayRevoke checks the tenant of a lease. It asks the sequencer unless the id tells enough.
func (g *Guard) MayRevoke(ctx context.Context, leases *router.Router, c *Caller, id int64) error {
	err := g.Count(cmp.Or(c.MayName(id), c.MayChangeTenant()))
	if err != nil || c.inOwnBlock(id) {
		return err
	}
	if c.View.Admin(c.User) == nil {
		return c.checkLeaseFence(ctx, leases, id)
	}
	// Without a secret, all leases of tenants are in blocks. A new one makes the revoke's permit stale (R9).
	hasSecret := func(t *placementpb.Tenant) bool { return len(t.LeaseSecret) > 0 }
	if !c.InTenant() && !slices.ContainsFunc(c.View.Tenants().All(), hasSecret) {
		return nil
	}
	l, err := leases.GetLease(ctx, placementpb.Unchecked, id, false)
	if err != nil {
		return err
	}
	return g.Count(c.mayUse(id, l))
}

// mayAttach keeps the leases of a tenant's block to that tenant's keys, so its users need no check per key. The
// keys of a tenant with a secret are exempt, because its wide ids are stored anywhere: MayLease checks those.
func (c *Caller) mayAttach(r *pb.PutRequest) error {
	tenants := c.View.Tenants()
	if holder := tenants.OfLease(r.Lease); holder != nil && !holder.Covers(r.Key, nil) && tenancy.PresumedLeaseOwner(tenants, r.Lease, r.Key) == 0 {
		return ErrPermissionDenied
	}
	return c.MayName(r.Lease)
}

// newLeaseID draws an id for a lease, as the caller sees it.
func (c *Caller) newLeaseID() int64 {
	if c.InTenant() {
		return 1 + rand.Int64N(placementpb.TenantLeaseIDs-1)
	}
	for {
		if id := rand.Int64(); id != 0 && c.View.Tenants().OfLease(id) == nil {
			return id
		}
	}
}

// addLeaseSecret lets the caller's tenant use wide ids. The server's copy has the secret afterwards.
func (g *Guard) addLeaseSecret(ctx context.Context, r *router.Router, c *Caller) error {
	if err := c.MayChangeTenant(); err != nil {
		return g.Count(err)
	}
	_, err := r.ChangeAuth(ctx, c.User, &placementpb.AuthChange{Change: &placementpb.AuthChange_Tenant{Tenant: tenancy.AddLeaseSecret(c.Space.Tenant())}})
	return err
}

// NewestSpace returns the space of the caller's tenant with any secret that it has got since the check.
func (g *Guard) NewestSpace(c *Caller) tenant.Space {
	if t := g.View().Tenants().ByID(c.Space.ID()); t != nil {
		return tenant.Of(t)
	}
	return c.Space
}

// MissedLease reports whether a lease may have been missed because its id was translated without the secret. The
// cut with that reaches a server before the sequencer's answer.
func (g *Guard) MissedLease(c *Caller, err error) bool {
	return errors.Is(err, mvcc.ErrLeaseNotFound) && !c.Space.TranslatesLike(g.NewestSpace(c))
}

// NewLease is a lease that a caller is about to be granted.
type NewLease struct {
	// ID is the id as the caller sees it, and Stored the one that the sequencer keeps.
	ID, Stored int64
	// Owner is the tenant that the lease records, or 0.
	Owner uint64
}

// NameLease authenticates the caller of a grant, and works out the lease's ids. It draws one if the request has none.
// A tenant that names a wide id gets its lease secret first.
func (g *Guard) NameLease(ctx context.Context, r *router.Router, req *pb.LeaseGrantRequest) (Caller, NewLease, error) {
	for {
		c, err := g.Authenticated(ctx)
		if err != nil {
			return c, NewLease{}, err
		}
		t, id := c.Space.Tenant(), req.ID
		switch {
		case tenancy.Fenced(t):
			return c, NewLease{}, followwire.ErrFenced
		case id == 0:
			id = c.newLeaseID()
		case t != nil && !tenant.IsLeaseID(id) && len(t.LeaseSecret) == 0:
			if err := g.addLeaseSecret(ctx, r, &c); err != nil {
				return c, NewLease{}, err
			}
			continue
		}
		lease := NewLease{ID: id, Stored: c.Space.StoredLease(id), Owner: tenancy.LeaseIn(req)} // Root names the tenant in a restore.
		if t != nil {
			lease.Owner = tenancy.LeaseOwnerToRecord(t, lease.Stored)
		}
		return c, lease, nil
	}
}

// RevokeCheck returns the check of the keys that a revoke deletes, or nil if the caller needs none. Without one,
// another node can run the revoke.
func (g *Guard) RevokeCheck(c Caller, id int64) func(keys [][]byte) error {
	if c.inOwnBlock(id) || !c.View.Enabled() || c.View.Admin(c.User) == nil {
		return nil
	}
	return func(keys [][]byte) error { return g.Count(c.MayAll(keys, true)) }
}

// MayInspect says whether the caller may know a lease that exists, and those of its keys that l has.
func (c *Caller) MayInspect(id int64, l router.Lease) error {
	return cmp.Or(c.mayUse(id, l), c.MayAll(l.Keys, false))
}

// VisibleLeases returns the leases as the caller sees them, without those of other tenants. A caller who is
// neither root nor a tenant's user must be allowed to read the keys of all the rest.
func (g *Guard) VisibleLeases(ctx context.Context, r *router.Router, listed *placementpb.LeaseListed) ([]int64, error) {
	c, err := g.Authenticated(ctx)
	if err != nil {
		return nil, err
	}
	ids, space := tenancy.SelectLeases(listed, c.sees), c.Space
	for i, id := range ids {
		if space.ID() != 0 {
			ids[i] = space.Lease(id)
		} else if err := g.MayLease(ctx, r, &c, id, false); err != nil {
			return nil, err
		}
	}
	return ids, nil
}
