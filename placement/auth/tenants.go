package auth

import (
	"bytes"
	"fmt"
	"math"
	"regexp"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/internal/tenancy"
	"github.com/hawser-kv/hawser/proto/leaseid"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// This file has the life cycle of tenants (R15). Every state keeps these rules: tenants exist only
// while authentication is on, their names differ, their prefixes do not overlap, and none of their
// users has the role root.

// Tenants returns all tenants.
func (s *State) Tenants() *placementpb.TenantSet { return s.tenants }

// LastTenant returns the highest id that a tenant has had.
func (s *State) LastTenant() uint64 { return s.lastTenant }

// MayGrant reports whether a user may grant a lease that records no tenant. A tenant's block of ids is for its
// users, who have no other such leases and must not be read-only, and for root, who restores or imports it.
func (s *State) MayGrant(user string, lease int64) bool {
	if s.tenants == nil {
		return true
	}
	owner, u := s.tenants.OfLease(lease), s.User(user)
	switch {
	case owner == nil:
		return u == nil || u.Tenant == 0
	case u == nil, owner.Removing, lease == owner.LeaseBase():
		return false
	}
	return u.Tenant == owner.Id && !u.ReadOnly && owner.Import == nil || s.IsRoot(u)
}

func tenantError(why placementpb.AuthRefusal, format string, args ...any) error {
	return &placementpb.AuthError{Refusal: why, Message: fmt.Sprintf(format, args...)}
}

func invalid(format string, args ...any) error {
	return tenantError(placementpb.AuthRefusal_AUTH_REFUSAL_TENANT_INVALID, format, args...)
}

func notFound(format string, args ...any) error {
	return tenantError(placementpb.AuthRefusal_AUTH_REFUSAL_TENANT_NOT_FOUND, format, args...)
}

func conflict(format string, args ...any) error {
	return tenantError(placementpb.AuthRefusal_AUTH_REFUSAL_TENANT_CONFLICT, format, args...)
}

func (s *State) changeTenant(c *placementpb.TenantChange, date int64) (*State, Rows, error) {
	old := s.tenants.ByName(c.GetTenant().GetName())
	t, err := s.tenantAfter(old, c)
	if err != nil {
		return s, Rows{}, err
	}
	if t == old {
		return s, Rows{}, nil
	}
	n, rows := s.next(), Rows{}
	all := slices.DeleteFunc(slices.Clone(s.tenants.All()), func(o *placementpb.Tenant) bool { return o == old })
	if t == nil {
		n.tenants, rows.Dropped = placementpb.NewTenantSet(all), &placementpb.AuthSnapshot{Tenants: []*placementpb.Tenant{old}}
		return n, rows, nil
	}
	n.tenants, n.lastTenant = placementpb.NewTenantSet(append(all, t)), max(s.lastTenant, t.Id)
	rows.Tenants = []*placementpb.Tenant{t}
	switch {
	case t.Removing:
		err = n.setMembers(&rows, t, nil, nil, date)
	case old == nil || c.SetUsers || c.SetReadOnly:
		users, readOnly := s.membersAfter(t, c, old == nil)
		err = n.setMembers(&rows, t, users, readOnly, date)
	}
	if err != nil {
		return s, Rows{}, err
	}
	return n, rows, nil
}

// tenantAfter returns what a change makes of a tenant: nil if it is dropped, and old for a repeat.
func (s *State) tenantAfter(old *placementpb.Tenant, c *placementpb.TenantChange) (*placementpb.Tenant, error) {
	asked := c.GetTenant()
	switch {
	case c.GetAction() == placementpb.TenantChange_ACTION_CREATE:
		return asked, s.checkNewTenant(asked)
	case old == nil || asked.Id != 0 && asked.Id != old.Id:
		return nil, notFound("tenant %.80q does not exist", asked.GetName())
	case tenancy.IsDepartureStep(c):
		return stepDeparture(old, c)
	case tenancy.Fenced(old) && c.Action == placementpb.TenantChange_ACTION_BEGIN_IMPORT:
		return nil, tenancy.DepartureConflict(old)
	}
	t := proto.CloneOf(old)
	switch c.Action {
	case placementpb.TenantChange_ACTION_SET:
		if old.Removing {
			return nil, conflict("tenant %q is being removed; finish that with `hawser tenant remove`", old.Name)
		}
		if asked.RetentionSeconds != 0 {
			t.RetentionSeconds = asked.RetentionSeconds
		}
		proto.Merge(t, &placementpb.Tenant{Limit: asked.Limit, History: asked.History})
		return t, checkTenant(t)
	case placementpb.TenantChange_ACTION_ADD_LEASE_SECRET:
		if len(old.LeaseSecret) > 0 {
			return old, nil
		}
		t.LeaseSecret = asked.LeaseSecret
		return t, checkTenant(t)
	case placementpb.TenantChange_ACTION_BEGIN_IMPORT, placementpb.TenantChange_ACTION_LOAD_IMPORT, placementpb.TenantChange_ACTION_END_IMPORT:
		return t, stepImport(t, c)
	case placementpb.TenantChange_ACTION_RECORD_MOVE:
		return old, nil
	case placementpb.TenantChange_ACTION_BEGIN_REMOVAL:
		if old.Removing {
			return old, nil
		}
		t.Removing, t.Import, t.Departure = true, nil, nil
		return t, nil
	case placementpb.TenantChange_ACTION_FINISH_REMOVAL:
		if old.Removing && asked.Id == old.Id {
			return nil, nil
		}
	}
	return nil, invalid("tenant %q cannot take the change %s", old.Name, c.Action)
}

var tenantName = regexp.MustCompile(`^[A-Za-z0-9][A-Za-z0-9._-]*$`)

func checkTenant(t *placementpb.Tenant) error {
	l := t.GetLimit()
	bounds := []int64{l.GetRequestsPerSecond(), l.GetBytesPerSecond(), l.GetWatchers(), l.GetLeases(), t.GetHistory().GetBytes()}
	switch {
	case slices.Min(bounds) < 0 || slices.Max(bounds) > placementpb.MaxPolicyValue:
		return invalid("a tenant's limits must not be negative or above %d", int64(placementpb.MaxPolicyValue))
	case len(t.GetName()) > placementpb.MaxTenantNameBytes || !tenantName.MatchString(t.GetName()):
		return invalid("a tenant's name has 1 to %d letters, digits and characters of \"._-\", and starts with a letter or digit", placementpb.MaxTenantNameBytes)
	case len(t.Prefix) == 0 || len(t.Prefix) > placementpb.MaxTenantPrefixBytes:
		return invalid("a tenant's prefix has 1 to %d bytes, not %d", placementpb.MaxTenantPrefixBytes, len(t.Prefix))
	case t.RetentionSeconds < 1 || t.RetentionSeconds > placementpb.MaxRetentionSeconds:
		return invalid("a tenant's retention is between a second and 366 days")
	case len(t.LeaseSecret) != 0 && len(t.LeaseSecret) != leaseid.SecretBytes:
		return invalid("a tenant's lease secret has %d bytes, not %d", leaseid.SecretBytes, len(t.LeaseSecret))
	case t.Id == 0 || t.Id > placementpb.MaxTenantID || t.Created < 1:
		return invalid("a tenant cannot have id %d at revision %d; a cluster creates at most %d in its life", t.Id, t.Created, placementpb.MaxTenantID)
	}
	return nil
}

func (s *State) checkNewTenant(t *placementpb.Tenant) error {
	if err := checkTenant(t); err != nil {
		return err
	}
	switch {
	case t.Id <= s.lastTenant || t.Removing || t.Import != nil || t.Departure != nil || t.SourceRevisions || t.Cutover != nil:
		return invalid("tenant %q is not new", t.Name)
	case !s.enabled:
		return conflict("tenants need authentication; enable it with `etcdctl auth enable`")
	}
	return s.tenants.Conflict(t)
}

// membersAfter returns the users that a change leaves a tenant, and which may only read if they are among them.
func (s *State) membersAfter(t *placementpb.Tenant, c *placementpb.TenantChange, created bool) (users []string, readOnly map[string]bool) {
	readOnly = map[string]bool{}
	s.Users(func(u *User) {
		if u.Tenant == t.Id {
			users, readOnly[u.Name] = append(users, u.Name), u.ReadOnly && !c.SetReadOnly
		}
	})
	if created || c.SetUsers {
		users = slices.Clone(c.Users)
	}
	if c.SetReadOnly {
		for _, name := range c.ReadOnlyUsers {
			users, readOnly[name] = append(users, name), true
		}
	}
	return users, readOnly
}

// setMembers makes exactly these users those of a tenant, in a state that is being made.
func (s *State) setMembers(rows *Rows, t *placementpb.Tenant, names []string, readOnly map[string]bool, date int64) error {
	wanted := make(map[string]bool, len(names))
	for _, name := range names {
		switch u := s.User(name); {
		case u == nil:
			return notFound("user %.80q does not exist; add it with `etcdctl user add`", name)
		case s.IsRoot(u):
			return conflict("user %q has the role root, and so cannot belong to a tenant", name)
		case u.Tenant != 0 && u.Tenant != t.Id:
			return conflict("user %q belongs to tenant %q; a user can have only one", name, s.tenants.ByID(u.Tenant).Name)
		}
		wanted[name] = true
	}
	var changed []*User
	s.Users(func(u *User) {
		member, reads := wanted[u.Name], wanted[u.Name] && readOnly[u.Name]
		if moves := member != (u.Tenant == t.Id); moves || member && reads != u.ReadOnly {
			next := *u
			if next.Tenant, next.ReadOnly = 0, reads; member {
				next.Tenant = t.Id
			}
			if moves {
				next.since = date
			}
			changed = append(changed, &next)
		}
	})
	for _, u := range changed {
		rows.Users = append(rows.Users, s.setUser(u).Users...)
	}
	return nil
}

// loadTenants adds stored tenants to a state that has its users, and verifies both.
func (s *State) loadTenants(tenants []*placementpb.Tenant) (err error) {
	names := make(map[string]bool, len(tenants))
	for _, t := range tenants {
		if err := checkTenant(t); err != nil {
			return err
		}
		if names[t.Name] || t.Id > s.lastTenant || !s.enabled {
			return fmt.Errorf("tenant %q with id %d of %d, in %v", t.Name, t.Id, s.lastTenant, s)
		}
		names[t.Name] = true
	}
	s.tenants = placementpb.NewTenantSet(tenants)
	all := s.tenants.All()
	for i, t := range all {
		if s.tenants.ByID(t.Id) != t || i > 0 && bytes.HasPrefix(t.Prefix, all[i-1].Prefix) {
			return fmt.Errorf("tenant %q shares its id or its keys with another", t.Name)
		}
	}
	s.Users(func(u *User) {
		if t := s.tenants.ByID(u.Tenant); u.Tenant != 0 && (t == nil || t.Removing || s.IsRoot(u)) {
			err = fmt.Errorf("user %q cannot belong to tenant %d", u.Name, u.Tenant)
		}
	})
	return err
}

// CreatedBy returns the state for a cluster that is restored at a revision: a tenant or a grant
// that was made later counts as made then.
func (s *State) CreatedBy(revision int64) *State {
	all := slices.Clone(s.tenants.All())
	for i, t := range all {
		all[i] = proto.CloneOf(t)
		all[i].Created, all[i].ImportCeiling = min(t.Created, revision), min(t.ImportCeiling, max(revision-2, 0))
	}
	n := s.grantedBy(revision)
	n.tenants = placementpb.NewTenantSet(all)
	return n
}

// WithoutTenantsAfter returns the state without the tenants that were created after a revision, and
// their names. At that revision, their prefixes may hold the keys of a predecessor. The roles of their
// users take effect, which they may never have had, so these get a date after all revisions.
func (s *State) WithoutTenantsAfter(revision int64) (_ *State, dropped []string) {
	for _, t := range s.tenants.All() {
		if t.Created > revision {
			// Neither change of a tenant that exists is rejected.
			s, _, _ = s.changeTenant(&placementpb.TenantChange{Action: placementpb.TenantChange_ACTION_BEGIN_REMOVAL, Tenant: t}, math.MaxInt64)
			s, _, _ = s.changeTenant(&placementpb.TenantChange{Action: placementpb.TenantChange_ACTION_FINISH_REMOVAL, Tenant: t}, math.MaxInt64)
			s.personalSince = 0 // no user has recorded these changes
			dropped = append(dropped, t.Name)
		}
	}
	return s, dropped
}
