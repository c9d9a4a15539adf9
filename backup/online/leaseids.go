package online

import (
	"context"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/hawser-kv/hawser/backup"
	"github.com/hawser-kv/hawser/backup/archive"
	"github.com/hawser-kv/hawser/internal/tenancy"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/wire"
)

// leaseIDs chooses the ids under which a prefix restore stores leases. A stored id depends on its tenant (R15),
// and the cluster's tenants may have other ids and secrets than the backup's.
type leaseIDs struct {
	cluster        Cluster
	saved, current *placementpb.TenantSet
	// moved means that the keys have a new place, whose owner gets all their leases.
	moved bool
	// records are those of the backup's leases.
	records tenancy.LeaseRecords
	// original has the backup's id for each one that was chosen.
	original map[int64]int64
}

// lease is what a restore grants.
type lease struct {
	id, ttl int64
	// record is the tenant that it records, or 0.
	record uint64
	// isUnknown means that no file has its TTL.
	isUnknown bool
}

// newLeaseIDs reads the tenants of a point and of a cluster. A cluster that does not tell them has none
// in whose blocks the caller could grant a lease.
func newLeaseIDs(ctx context.Context, c Cluster, p *archive.Point, r *backup.Restore, moved bool) (*leaseIDs, error) {
	users, err := p.Users()
	if err != nil {
		return nil, err
	}
	listed, err := call(ctx, c, adminpb.NewTenantsClient(c.Conn).ListTenants, &adminpb.ListTenantsRequest{})
	if code := status.Code(err); err != nil && code != codes.Unimplemented && code != codes.PermissionDenied {
		return nil, err
	}
	var current []*placementpb.Tenant
	for _, t := range listed.GetTenants() {
		current = append(current, &placementpb.Tenant{Id: t.Id, Name: t.Name, Prefix: t.Prefix})
	}
	l := &leaseIDs{cluster: c, moved: moved, saved: placementpb.NewTenantSet(users.Tenants), current: placementpb.NewTenantSet(current), original: map[int64]int64{}}
	for _, one := range r.Meta.Leases {
		l.records.Set(one.ID, one.Tenant)
	}
	return l, nil
}

// of returns a restored key's lease, which is the same in every run. A tenant's lease, or any of a moved key, goes to
// the tenant that has the key now, whose users then see its old id. No other lease stays in a neighbour's block.
func (l *leaseIDs) of(ctx context.Context, key []byte, saved, ttl int64) (lease, error) {
	if saved == 0 {
		return lease{}, nil
	}
	former, owner := l.saved.ByID(tenancy.LeaseOwner(saved, l.records[saved])), tenancy.TenantAt(l.current, key)
	chosen := lease{id: saved, ttl: ttl}
	if former != nil && (owner != nil || l.moved) {
		chosen.id = tenancy.LeaseMappingOf(former).Seen(saved)
	}
	switch seen, holder := chosen.id, l.current.OfLease(chosen.id); {
	case owner != nil && (former != nil || l.moved):
		if wire.WideLeases(seen) && len(owner.LeaseSecret) == 0 {
			if err := l.fetchSecret(ctx, owner); err != nil {
				return lease{}, err
			}
		}
		chosen.id = tenancy.LeaseMappingOf(owner).Stored(seen)
		chosen.record = tenancy.LeaseOwnerToRecord(owner, chosen.id)
	case holder != nil && holder != owner:
		chosen.id -= (&placementpb.Tenant{}).LeaseBase() // below all blocks
	}
	// Two tenants of the backup may have used one id, and be one tenant now.
	for other := l.original[chosen.id]; other != 0 && other != saved; other = l.original[chosen.id] {
		block := chosen.id &^ (placementpb.TenantLeaseIDs - 1)
		chosen.id = block + max((chosen.id+1)&(placementpb.TenantLeaseIDs-1), 1)
	}
	l.original[chosen.id] = saved
	return chosen, nil
}

func (l *leaseIDs) fetchSecret(ctx context.Context, t *placementpb.Tenant) error {
	resp, err := call(ctx, l.cluster, adminpb.NewTenantsClient(l.cluster.Conn).SetTenant, &adminpb.SetTenantRequest{Name: t.Name, NeedLeaseSecret: true})
	t.LeaseSecret = resp.GetLeaseSecret()
	return err
}
