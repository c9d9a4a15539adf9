package online

import (
	"context"
	"fmt"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/backup/archive"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// leaseIDs chooses the ids under which a prefix restore stores leases. A stored id names its tenant (R15),
// and the cluster's tenants may have other ids than the backup's.
type leaseIDs struct {
	saved, current *placementpb.TenantSet
	// original has the backup's id for each one that was chosen.
	original map[int64]int64
}

// newLeaseIDs reads the tenants of a point and of a cluster. A cluster that does not tell them has none
// in whose blocks the caller could grant a lease.
func newLeaseIDs(ctx context.Context, c Cluster, p *archive.Point) (*leaseIDs, error) {
	state, _, err := p.State()
	if err != nil {
		return nil, err
	}
	var users placementpb.AuthSnapshot
	if err := proto.Unmarshal(state.Auth, &users); err != nil {
		return nil, fmt.Errorf("the users of the backup: %w", err)
	}
	listed, err := call(ctx, c, adminpb.NewTenantsClient(c.Conn).ListTenants, &adminpb.ListTenantsRequest{})
	if code := status.Code(err); err != nil && code != codes.Unimplemented && code != codes.PermissionDenied {
		return nil, err
	}
	var current []*placementpb.Tenant
	for _, t := range listed.GetTenants() {
		current = append(current, &placementpb.Tenant{Id: t.Id, Prefix: t.Prefix})
	}
	return &leaseIDs{placementpb.NewTenantSet(users.Tenants), placementpb.NewTenantSet(current), map[int64]int64{}}, nil
}

// of returns the id for a key's lease, which is the same in every run. A tenant's lease moves to the block of
// the tenant that has the key now, whose users then see its old id. No lease stays in a neighbour's block.
func (l *leaseIDs) of(key []byte, saved int64) int64 {
	if saved == 0 {
		return 0
	}
	var owner *placementpb.Tenant
	if from := l.current.Overlapping(key, nil); len(from) > 0 && from[0].Covers(key, nil) {
		owner = from[0]
	}
	id, former := saved, l.saved.OfLease(saved)
	switch holder := l.current.OfLease(saved); {
	case former != nil && owner != nil:
		id = owner.LeaseBase() + (saved - former.LeaseBase())
	case holder != nil && holder != owner:
		id = saved - (&placementpb.Tenant{}).LeaseBase() // below all blocks
	}
	// Two tenants of the backup may have used one id, and be one tenant now.
	for other := l.original[id]; other != 0 && other != saved; other = l.original[id] {
		block := id &^ (placementpb.TenantLeaseIDs - 1)
		id = block + max((id+1)&(placementpb.TenantLeaseIDs-1), 1)
	}
	l.original[id] = saved
	return id
}
