package admin

import (
	"cmp"
	"context"
	"slices"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/hawser-kv/hawser/internal/tenancy"
	"github.com/hawser-kv/hawser/internal/usage"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// Tenants is a server's copy of the tenants, and its ways to change them and their data.
type Tenants interface {
	// Current returns the tenants, and the permit of the auth state that has them.
	Current() (tenants *placementpb.TenantSet, permit uint64)
	// Describe returns the tenants that overlap a prefix, with their users and floors, in key order.
	Describe(prefix []byte) []*adminpb.Tenant
	// Users returns the users without the role root.
	Users() []User
	// LiveKeys visits the keys under a tenant's prefix. The tenant need not exist.
	LiveKeys(ctx context.Context, t *placementpb.Tenant, visit func(*mvcc.Version)) error
	// Unused reports whether a tenant's prefix has no version above its floor. The tenant need not exist.
	Unused(ctx context.Context, t *placementpb.Tenant) (bool, error)
	// Change has the sequencer make a change as the caller. The server's copy has it afterwards.
	Change(ctx context.Context, c *placementpb.TenantChange) error
	// Listed returns all leases, and whose they are.
	Listed(ctx context.Context) (*placementpb.LeaseListed, error)
	// Revoke ends a lease, unless it has ended.
	Revoke(ctx context.Context, permit uint64, lease int64) error
}

// These are the parts of Tenants that several subjects use.
type (
	tenantDescriber interface {
		Describe(prefix []byte) []*adminpb.Tenant
	}
	tenantChanger interface {
		Current() (tenants *placementpb.TenantSet, permit uint64)
		Change(context.Context, *placementpb.TenantChange) error
	}
)

// tenantService creates, changes, lists and removes tenants.
type tenantService struct {
	access  Access
	router  confirmer
	tenants interface {
		tenantDescriber
		tenantChanger
	}
	history  *usage.Cluster
	defaults *tenantDefaulter
	risks    *tenantRisks
	data     *tenantData
}

// changeTenant makes a change for root. Its error is a gRPC status.
func (s *tenantService) changeTenant(ctx context.Context, c *placementpb.TenantChange) error {
	if err := s.access.CheckRoot(ctx); err != nil {
		return err
	}
	return s.access.Status(s.tenants.Change(ctx, c))
}

// tenantLimit returns the bounds that are present, or nil if none is.
func tenantLimit(l *adminpb.Limit) *placementpb.UserLimit {
	if l == nil || cmp.Or(l.RequestsPerSecond, l.BytesPerSecond, l.Watchers, l.Leases) == nil {
		return nil
	}
	return &placementpb.UserLimit{RequestsPerSecond: l.RequestsPerSecond, BytesPerSecond: l.BytesPerSecond, Watchers: l.Watchers, Leases: l.Leases}
}

// CreateTenant creates a tenant with the defaults of the cluster settings, unless that has risks.
func (s *tenantService) CreateTenant(ctx context.Context, r *adminpb.CreateTenantRequest) (*adminpb.CreateTenantResponse, error) {
	r, quota, err := s.defaults.withDefaults(ctx, r)
	if err != nil {
		return nil, err
	}
	unused, err := s.risks.checkCreation(ctx, r)
	if err != nil {
		return nil, err
	}
	err = s.changeTenant(ctx, &placementpb.TenantChange{
		Action: placementpb.TenantChange_ACTION_CREATE, Unused: unused, Users: r.Users, ReadOnlyUsers: r.ReadOnlyUsers, SetReadOnly: len(r.ReadOnlyUsers) > 0,
		Tenant: &placementpb.Tenant{
			Name: r.Name, Prefix: r.Prefix, RetentionSeconds: cmp.Or(r.RetentionSeconds, placementpb.DefaultRetentionSeconds), Limit: tenantLimit(r.Limit),
			History: historyQuota(r.HistoryQuota),
		},
	})
	if err != nil {
		return nil, err
	}
	return &adminpb.CreateTenantResponse{}, s.defaults.setDefaultQuota(ctx, r.Name, quota)
}

// SetTenant changes a tenant's users, retention, limits or history quota, or returns its lease secret.
func (s *tenantService) SetTenant(ctx context.Context, r *adminpb.SetTenantRequest) (*adminpb.SetTenantResponse, error) {
	if r.NeedLeaseSecret {
		return s.leaseSecret(ctx, r.Name)
	}
	if err := s.risks.checkMembers(ctx, r); err != nil {
		return nil, err
	}
	return &adminpb.SetTenantResponse{}, s.changeTenant(ctx, &placementpb.TenantChange{
		Action: placementpb.TenantChange_ACTION_SET, Users: r.Users, SetUsers: r.SetUsers, ReadOnlyUsers: r.ReadOnlyUsers, SetReadOnly: r.SetReadOnly,
		Tenant: &placementpb.Tenant{Name: r.Name, RetentionSeconds: r.RetentionSeconds, Limit: tenantLimit(r.Limit), History: historyQuota(r.HistoryQuota)},
	})
}

// leaseSecret gives a tenant a secret, unless it has one, and returns it.
func (s *tenantService) leaseSecret(ctx context.Context, name string) (*adminpb.SetTenantResponse, error) {
	if err := s.changeTenant(ctx, tenancy.AddLeaseSecret(&placementpb.Tenant{Name: name})); err != nil {
		return nil, err
	}
	tenants, _ := s.tenants.Current()
	return &adminpb.SetTenantResponse{LeaseSecret: tenants.ByName(name).GetLeaseSecret()}, nil
}

// ListTenants returns the tenants with their sizes. With a quorum, it shows every acknowledged change.
func (s *tenantService) ListTenants(ctx context.Context, r *adminpb.ListTenantsRequest) (*adminpb.ListTenantsResponse, error) {
	if err := s.access.CheckRoot(ctx); err != nil {
		return nil, err
	}
	catchUp(ctx, s.router)
	resp := &adminpb.ListTenantsResponse{Tenants: slices.DeleteFunc(slices.Clone(s.tenants.Describe(nil)), func(t *adminpb.Tenant) bool { return r.Name != "" && r.Name != t.Name })}
	if r.Name != "" && len(resp.Tenants) == 0 {
		return nil, noTenant(r.Name)
	}
	addSizes(ctx, s.history, resp.Tenants)
	return resp, nil
}

func noTenant(name string) error {
	return status.Errorf(codes.NotFound, "hawser: tenant %.80q does not exist", name)
}

// RemoveTenant releases a tenant's users, revokes its leases, deletes its keys if asked, and drops it.
// Until then its prefix stays taken. Any call continues what an earlier one began.
func (s *tenantService) RemoveTenant(ctx context.Context, r *adminpb.RemoveTenantRequest) (*adminpb.RemoveTenantResponse, error) {
	if err := s.risks.checkRemoval(ctx, r); err != nil {
		return nil, err
	}
	named := &placementpb.Tenant{Name: r.Name, Id: r.Id}
	if err := s.changeTenant(ctx, &placementpb.TenantChange{Action: placementpb.TenantChange_ACTION_BEGIN_REMOVAL, Tenant: named}); err != nil {
		return nil, err
	}
	resp := &adminpb.RemoveTenantResponse{Id: r.Id}
	unused := false
	err := s.access.AsRoot(ctx, func(uint64) (err error) {
		// Under this permit, nothing is deleted once the prefix can have another owner.
		tenants, permit := s.tenants.Current()
		t := tenants.ByName(r.Name)
		if !t.GetRemoving() || resp.Id != 0 && resp.Id != t.Id {
			return noTenant(r.Name)
		}
		resp.Id = t.Id
		resp.Done, err = s.data.empty(ctx, t, permit, r.DeleteKeys, resp)
		unused = resp.Done && resp.DeletedKeys == 0 && s.data.isUnused(ctx, t)
		return err
	})
	if err == nil && resp.Done {
		err = s.tenants.Change(ctx, &placementpb.TenantChange{
			Action: placementpb.TenantChange_ACTION_FINISH_REMOVAL, Tenant: &placementpb.Tenant{Name: r.Name, Id: resp.Id}, Unused: unused,
		})
	}
	return resp, s.access.Status(err)
}
