package admin

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/hawser-kv/hawser/internal/risk"
	"github.com/hawser-kv/hawser/internal/tenancy"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// This file works out the risks of creating, changing and removing a tenant. A write or a grant that races
// with such a change has the same effect as one that follows it, so the checks need no lock. A risk that concerns
// nothing counts as accepted.

const (
	// maxScan bounds a scan of a prefix, for a call without a deadline.
	maxScan = 30 * time.Second
	// namedUsers bounds the users that a message names.
	namedUsers = 10
)

// User is a user without the role root.
type User struct {
	Name string
	// ID is the one that its leases record, and Tenant is 0 outside the tenants.
	ID, Tenant uint64
	ReadOnly   bool
	// Keys has, for each of its roles, the keys that it may read or write while it has no tenant.
	Keys [][]*placementpb.AuthInterval
}

// reaches reports whether the user's roles cover any key of the tenants.
func (u User) reaches(tenants *placementpb.TenantSet) bool {
	return slices.ContainsFunc(slices.Concat(u.Keys...), func(keys *placementpb.AuthInterval) bool {
		return len(tenants.Overlapping(keys.Key, rangepb.SpanOf(keys.Key, keys.RangeEnd).End)) > 0
	})
}

// tenantRisks refuses the changes of tenants whose risks the caller has not accepted.
type tenantRisks struct {
	access  Access
	router  confirmer
	tenants tenantReader
	data    *tenantData
}

// tenantReader is the part of Tenants that tells whom and what a change would affect.
type tenantReader interface {
	Current() (tenants *placementpb.TenantSet, permit uint64)
	Users() []User
	LiveKeys(ctx context.Context, t *placementpb.Tenant, visit func(*mvcc.Version)) error
	Listed(context.Context) (*placementpb.LeaseListed, error)
}

// currentTenants returns the tenants after every acknowledged change, to root.
func (s *tenantRisks) currentTenants(ctx context.Context) (*placementpb.TenantSet, error) {
	if err := s.access.CheckRoot(ctx); err != nil {
		return nil, err
	}
	_, err := s.router.Confirm(ctx, placementpb.Unchecked)
	tenants, _ := s.tenants.Current()
	return tenants, s.access.Status(err)
}

// checkCreation refuses the risks of a new tenant. unused reports that its prefix has no keys and no history.
func (s *tenantRisks) checkCreation(ctx context.Context, r *adminpb.CreateTenantRequest) (unused bool, _ error) {
	tenants, err := s.currentTenants(ctx)
	if err != nil || len(r.Prefix) == 0 { // The sequencer rejects that prefix.
		return false, err
	}
	t := &placementpb.Tenant{Name: r.Name, Prefix: r.Prefix}
	if err := tenants.Conflict(t); err != nil {
		return false, s.access.Status(err)
	}
	keys, err := s.data.countKeys(ctx, t)
	if err != nil {
		return false, s.access.Status(err)
	}
	leases, err := s.tenants.Listed(ctx)
	if err != nil {
		return false, s.access.Status(err)
	}

	risks := []risk.Risk{risk.New(risk.AdoptKeys, r.AdoptKeys || keys == 0,
		"the prefix %q has %s, which the tenant's users could read and delete; choose an unused prefix, or delete the keys", r.Prefix, risk.Amount(keys, "key"))}
	isOutside := func(tenant uint64) bool { return tenants.ByID(tenant) == nil }
	if keys > 0 && !r.AllowLostLeases && len(tenancy.SelectLeases(leases, isOutside)) > 0 {
		risks = append(risks, s.leasedKeysRisk(ctx, t, "would expire, because the tenant's users cannot renew a lease from before the tenant; "+
			"to keep keys and leases, import a snapshot into an empty tenant"))
	}
	members := setOf(r.Users, r.ReadOnlyUsers)
	var joining, outsiders []User
	for _, u := range s.tenants.Users() {
		if u.Tenant == 0 && members[u.Name] {
			joining = append(joining, u)
		} else if u.Tenant == 0 {
			outsiders = append(outsiders, u)
		}
	}
	risks = append(risks, heldLeasesRisk(joining, leases, tenants, r.AllowLostLeases))
	risks = append(risks, rolesRisk(outsiders, placementpb.NewTenantSet([]*placementpb.Tenant{t}), r.AllowExposedKeys))
	if err := risk.Check(risks...); err != nil || keys > 0 {
		return false, err
	}
	return s.data.isUnused(ctx, t), nil
}

// checkMembers refuses the risks of a change of a tenant's users.
func (s *tenantRisks) checkMembers(ctx context.Context, r *adminpb.SetTenantRequest) error {
	if !r.SetUsers && !r.SetReadOnly {
		return nil
	}
	tenants, err := s.currentTenants(ctx)
	if err != nil {
		return err
	}
	t := tenants.ByName(r.Name)
	if t == nil {
		return noTenant(r.Name)
	}
	leases, err := s.tenants.Listed(ctx)
	if err != nil {
		return s.access.Status(err)
	}

	// stopped are the users who can renew some leases now, and not afterwards.
	var stopped, leaving []User
	var hadWriter, hasWriter bool
	named, readers := setOf(r.Users), setOf(r.ReadOnlyUsers)
	for _, u := range s.tenants.Users() {
		was := u.Tenant == t.Id
		is, reads := was, u.ReadOnly
		if r.SetUsers {
			is = named[u.Name]
		}
		if r.SetReadOnly {
			reads = readers[u.Name]
			is = is || reads
		}
		wrote, writes := was && !u.ReadOnly, is && !reads
		if is && u.Tenant == 0 || wrote && !writes {
			stopped = append(stopped, u)
		}
		if was && !is {
			leaving = append(leaving, u)
		}
		hadWriter = hadWriter || wrote
		hasWriter = hasWriter || writes
	}
	own := len(leasesOf(t, leases))
	noWriter := risk.New(risk.AllowLostLeases, r.AllowLostLeases || own == 0 || !hadWriter || hasWriter,
		"no user could renew the tenant's %s, so any attached keys would expire; keep a user who may write", risk.Amount(own, "lease"))
	return risk.Check(heldLeasesRisk(stopped, leases, tenants, r.AllowLostLeases), noWriter, rolesRisk(leaving, tenants, r.AllowExposedKeys))
}

// checkRemoval refuses the risks of a removal that has not begun.
func (s *tenantRisks) checkRemoval(ctx context.Context, r *adminpb.RemoveTenantRequest) error {
	tenants, err := s.currentTenants(ctx)
	if err != nil {
		return err
	}
	t := tenants.ByName(r.Name)
	switch {
	case t == nil || r.Id != 0 && r.Id != t.Id:
		return noTenant(r.Name)
	case t.Removing:
		return nil
	}
	var risks []risk.Risk
	if !r.DeleteKeys && !r.AllowLostLeases && t.Import == nil { // An open import has only copies.
		leases, err := s.tenants.Listed(ctx)
		if err != nil {
			return s.access.Status(err)
		}
		if len(leasesOf(t, leases)) > 0 {
			risks = append(risks, s.leasedKeysRisk(ctx, t, "would be deleted, because the removal revokes the tenant's leases; to keep them, put them again without a lease"))
		}
	}
	leaving := slices.DeleteFunc(s.tenants.Users(), func(u User) bool { return u.Tenant != t.Id })
	others := slices.DeleteFunc(slices.Clone(tenants.All()), func(other *placementpb.Tenant) bool { return other == t })
	return risk.Check(append(risks, rolesRisk(leaving, placementpb.NewTenantSet(others), r.AllowExposedKeys))...)
}

// leasedKeysRisk returns the risk that the keys with a lease under a tenant's prefix meet a fate.
// A scan that fails or takes too long cannot rule it out.
func (s *tenantRisks) leasedKeysRisk(ctx context.Context, t *placementpb.Tenant, fate string) risk.Risk {
	ctx, cancel := halfDeadline(ctx, maxScan)
	defer cancel()
	var leased int64
	err := s.tenants.LiveKeys(ctx, t, func(v *mvcc.Version) {
		if v.Lease != 0 {
			leased++
		}
	})
	amount := risk.Amount(leased, "key")
	if err != nil {
		amount = fmt.Sprintf("an unknown number of keys (%d before the count ended: %v)", leased, err)
	}
	return risk.New(risk.AllowLostLeases, err == nil && leased == 0, "%s with a lease under %q %s", amount, t.Prefix, fate)
}

// heldLeasesRisk returns the risk that users stop renewing the leases which they were granted where they are now.
func heldLeasesRisk(users []User, leases *placementpb.LeaseListed, tenants *placementpb.TenantSet, accepted bool) risk.Risk {
	byID := make(map[uint64]User, len(users))
	for _, u := range users {
		byID[u.ID] = u
	}
	records, holders := tenancy.LeaseOwnersFromColumn(leases.Leases, leases.Tenants), map[string]bool{}
	var held int64
	for i, user := range leases.Users {
		id := leases.Leases[i]
		if u, ok := byID[user]; ok && u.Tenant == tenants.ByID(tenancy.LeaseOwner(id, records[id])).GetId() {
			holders[u.Name] = true
			held++
		}
	}
	return risk.New(risk.AllowLostLeases, accepted || held == 0, "%s could not renew %s any more, so any attached keys would expire; stop those clients, and let the leases end first",
		userList(slices.Sorted(maps.Keys(holders))), risk.Amount(held, "lease"))
}

// rolesRisk returns the risk that users outside the tenants reach their keys.
func rolesRisk(outsiders []User, tenants *placementpb.TenantSet, accepted bool) risk.Risk {
	var names []string
	for _, u := range outsiders {
		if u.reaches(tenants) {
			names = append(names, u.Name)
		}
	}
	return risk.New(risk.AllowExposedKeys, accepted || len(names) == 0,
		"%s could read or write the keys of a tenant without belonging to it, because of roles that cover its prefix; revoke those roles first", userList(names))
}

// leasesOf returns the listed leases of a tenant.
func leasesOf(t *placementpb.Tenant, leases *placementpb.LeaseListed) []int64 {
	return tenancy.SelectLeases(leases, func(tenant uint64) bool { return tenant == t.Id })
}

func setOf(lists ...[]string) map[string]bool {
	set := map[string]bool{}
	for _, name := range slices.Concat(lists...) {
		set[name] = true
	}
	return set
}

// userList returns the number of users, and the first names.
func userList(names []string) string {
	var quoted []string
	for _, name := range names[:min(len(names), namedUsers)] {
		quoted = append(quoted, fmt.Sprintf("%.64q", name))
	}
	if len(names) > namedUsers {
		quoted = append(quoted, "...")
	}
	return fmt.Sprintf("%s (%s)", risk.Amount(len(names), "user"), strings.Join(quoted, ", "))
}
