package online

import (
	"context"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/hawser-kv/hawser/backup"
	"github.com/hawser-kv/hawser/backup/archive"
	"github.com/hawser-kv/hawser/internal/tenancy"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proto/leaseid"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// restoredLeases implements RewriteLeases for a prefix restore. It chooses the ids under which leases are stored, because
// a stored id depends on its tenant (R15), and the cluster's tenants may have other ids and secrets than the backup's.
type restoredLeases struct {
	cluster        Cluster
	saved, current *placementpb.TenantSet
	// moved means that the keys have a new place, whose owner gets all their leases.
	moved bool
	// records are those of the backup's leases. unknown are the ascending ids of those whose TTL no file has.
	records tenancy.LeaseRecords
	unknown []int64
	// all are those of the plan, by their chosen ids. The present ones are known to have existed during the restore.
	all     map[int64]lease
	present map[int64]bool
	// count is the number that the restore has granted. grantedUnknown are those of them with an unknown TTL.
	count          int64
	grantedUnknown []int64
}

// lease is what a restore grants.
type lease struct {
	// saved is its id in the backup.
	saved, ttl int64
	// record is the tenant that it records, or 0.
	record uint64
}

// newRestoredLeases reads the tenants of a point and of a cluster. A cluster that does not tell them has none
// in whose blocks the caller could grant a lease.
func newRestoredLeases(ctx context.Context, c Cluster, p *archive.Point, r *backup.Restore, moved bool) (*restoredLeases, error) {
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
	l := &restoredLeases{cluster: c, moved: moved, unknown: r.UnknownLeases, all: map[int64]lease{}, present: map[int64]bool{}}
	l.saved, l.current = placementpb.NewTenantSet(users.Tenants), placementpb.NewTenantSet(current)
	for _, one := range r.Meta.Leases {
		l.records.Set(one.ID, one.Tenant)
	}
	return l, nil
}

// choose returns the id of a restored key's lease, which is the same in every run. A tenant's lease, or any of a moved key,
// goes to the tenant that has the key now, whose users then see its old id. No other lease stays in a neighbour's block.
// A dangling lease has no TTL. No put can name it, so its key gets none.
func (l *restoredLeases) choose(ctx context.Context, key []byte, saved, ttl int64) (id int64, _ error) {
	if saved == 0 || ttl == 0 {
		return 0, nil
	}
	former, owner := l.saved.ByID(tenancy.LeaseOwner(saved, l.records[saved])), tenancy.TenantAt(l.current, key)
	id, chosen := saved, lease{saved: saved, ttl: ttl}
	if former != nil && (owner != nil || l.moved) {
		id = tenancy.LeaseMappingOf(former).Seen(saved)
	}
	switch holder := l.current.OfLease(id); {
	case owner != nil && (former != nil || l.moved):
		if leaseid.WideLeases(id) && len(owner.LeaseSecret) == 0 {
			resp, err := call(ctx, l.cluster, adminpb.NewTenantsClient(l.cluster.Conn).SetTenant, &adminpb.SetTenantRequest{Name: owner.Name, NeedLeaseSecret: true})
			if err != nil {
				return 0, err
			}
			owner.LeaseSecret = resp.LeaseSecret
		}
		id = tenancy.LeaseMappingOf(owner).Stored(id)
		chosen.record = tenancy.LeaseOwnerToRecord(owner, id)
	case holder != nil && holder != owner:
		id -= (&placementpb.Tenant{}).LeaseBase() // below all blocks
	}
	// Two tenants of the backup may have used one id, and be one tenant now.
	for other := l.all[id].saved; other != 0 && other != saved; other = l.all[id].saved {
		block := id &^ (placementpb.TenantLeaseIDs - 1)
		id = block + max((id+1)&(placementpb.TenantLeaseIDs-1), 1)
	}
	l.all[id] = chosen
	return id, nil
}

// Usable grants a lease unless the cluster has one with that ID.
func (l *restoredLeases) Usable(ctx context.Context, id int64) (bool, error) {
	if l.present[id] {
		return true, nil
	}
	one := l.all[id]
	_, err := call(ctx, l.cluster, pb.NewLeaseClient(l.cluster.Conn).LeaseGrant, tenancy.WithLeaseOwner(&pb.LeaseGrantRequest{ID: id, TTL: one.ttl}, one.record))
	if err == nil {
		l.count++
		if _, isUnknown := slices.BinarySearch(l.unknown, one.saved); isUnknown {
			l.grantedUnknown = append(l.grantedUnknown, id)
		}
	} else if rpctypes.Error(err) != rpctypes.ErrLeaseExist {
		return false, err
	}
	l.present[id] = true
	return true, nil
}

func (l *restoredLeases) Forget() { clear(l.present) }
