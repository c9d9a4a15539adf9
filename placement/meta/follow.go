package meta

import (
	"slices"

	tenantfloors "github.com/hawser-kv/hawser/internal/tenancy/floors"
	"github.com/hawser-kv/hawser/placement/auth"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// followRow holds the FollowState. It is absent until the cluster first follows or is fenced.
const followRow byte = 'i'

// following is the part with the follow state. Its command also changes the other parts, so that a
// revision, its data and its leases commit together (R14).
type following struct {
	record *placementpb.FollowState
	state  *State
}

// Follow returns the follow state, or nil. The result is immutable.
func (s *State) Follow() *placementpb.FollowState { return s.following.record }

// PolicyForUsers returns the policy without the limits of users that do not exist. It returns p if
// there are none.
func PolicyForUsers(p *placementpb.Policy, users *auth.State) *placementpb.Policy {
	gone := func(l *placementpb.UserLimit) bool { return users.User(l.User) == nil }
	if !slices.ContainsFunc(p.GetLimits(), gone) {
		return p
	}
	return &placementpb.Policy{Quotas: p.Quotas, Limits: slices.DeleteFunc(slices.Clone(p.Limits), gone)}
}

func (f *following) apply(e *entry, cmd *placementpb.MetaCommand) (mine bool, err error) {
	c, s := cmd.GetFollow(), f.state
	if c == nil {
		return false, nil
	}
	if err := f.checkCommand(e, c); err != nil {
		return true, err
	}
	if c.Auth != nil {
		users, err := auth.FromSnapshot(c.Auth)
		if err != nil {
			return true, e.invalid("ingest of authentication: %v", err)
		}
		f.replaceAuth(e, users)
		for _, left := range c.FormerFloors {
			s.floors.authChanged(e, tenantfloors.Removal(left))
		}
	}
	if c.State != nil {
		if !f.record.ReadOnly() && c.State.ReadOnly() {
			f.forgetCheckpoints(e)
		}
		f.record = c.State
		e.set(rowKey(followRow), c.State)
	}
	if c.Revision != 0 {
		s.Bound = c.Revision
	}
	if c.Compact != 0 {
		s.Compacted = c.Compact
	}
	e.setHeader(&s.Header)
	for _, l := range c.Leases {
		if s.leases.all[l.Lease] == nil {
			s.leases.all[l.Lease] = &Lease{}
		}
		s.leases.all[l.Lease].TTL, s.leases.all[l.Lease].Tenant = l.Ttl, l.Tenant
		e.setLease(l.Lease, s.leases.all[l.Lease])
	}
	if c.Transaction != nil {
		if err := s.directory.transaction(e, c.Transaction); err != nil {
			return true, err
		}
	}
	for _, id := range c.DropLeases {
		s.leases.revoke(e, id)
	}
	return true, nil
}

// checkCommand finds what would keep a part of the command from being applied.
func (f *following) checkCommand(e *entry, c *placementpb.FollowCommand) error {
	s := f.state
	ingests := c.Transaction != nil || len(c.Leases)+len(c.DropLeases) > 0 || c.Auth != nil
	bound := s.Bound
	if c.Revision != 0 {
		bound = c.Revision
	}
	switch {
	case ingests && !f.record.Ingests():
		return e.invalid("ingest in mode %s", f.record.GetMode())
	case bound < max(FirstRevision, s.Compacted) || bound < s.Bound && f.record.ReadOnly():
		return e.invalid("follow at revision %d: compacted %d, bound %d", bound, s.Compacted, s.Bound)
	case c.Compact != 0 && (c.Compact <= s.Compacted || c.Compact > bound):
		return e.invalid("compaction at %d: compacted %d, bound %d", c.Compact, s.Compacted, bound)
	case c.Transaction.GetRevision() > bound || len(c.Transaction.GetRevokes()) > 0:
		return e.invalid("ingest at %d: bound %d, %d revokes", c.Transaction.Revision, bound, len(c.Transaction.Revokes))
	}
	added := make(map[int64]bool, len(c.Leases))
	for _, l := range c.Leases {
		if l.Lease == 0 || l.Ttl <= 0 {
			return e.invalid("ingest of lease %x for %d s", uint64(l.Lease), l.Ttl)
		}
		added[l.Lease] = true
	}
	for _, p := range c.Transaction.GetParticipants() {
		unknown := func(id int64) bool { return s.leases.all[id] == nil && !added[id] }
		if r := s.Range(p.RangeId); r == nil || !r.Active || r.Desc.Epoch != p.Epoch || slices.ContainsFunc(p.Leases, unknown) {
			return e.invalid("ingest at %d: participant r%d epoch %d", c.Revision, p.RangeId, p.Epoch)
		}
	}
	for i, id := range c.DropLeases {
		if s.leases.all[id] == nil || i > 0 && id <= c.DropLeases[i-1] {
			return e.invalid("ingest drops lease %x", uint64(id))
		}
	}
	return nil
}

// forgetCheckpoints gives all leases their whole TTL. No checkpoint is made while read-only.
func (f *following) forgetCheckpoints(e *entry) {
	all := f.state.leases.all
	var noted []int64
	// In any order: sorted below.
	for id, l := range all {
		if l.Remaining != 0 {
			noted = append(noted, id)
		}
	}
	slices.Sort(noted)
	for _, id := range noted {
		all[id].Remaining = 0
		e.setLease(id, all[id])
	}
}

func (f *following) replaceAuth(e *entry, users *auth.State) {
	s := f.state
	old := s.Auth().Snapshot()
	for _, t := range old.Tenants {
		e.drop(rowKey(tenantRow, t.Id))
	}
	for _, u := range old.Users {
		e.drop(rowKey(userRow, u.Id))
	}
	for _, r := range old.Roles {
		e.drop(rowKey(roleRow, r.Id))
	}
	for _, p := range old.Permissions {
		e.drop(rowKey(permissionRow, p.RoleId, p.Id))
	}
	e.setAuth(users.Snapshot())
	s.authentication.state = users
	for _, l := range s.policy.current.Limits {
		if users.User(l.User) == nil {
			e.drop(namedRow(limitRow, []byte(l.User)))
		}
	}
	s.policy.current = PolicyForUsers(s.policy.current, users)
}

func (f *following) rows() []rowKind {
	return []rowKind{{followRow, 0, func(r *row) error {
		f.record = &placementpb.FollowState{}
		return r.decode(f.record)
	}}}
}

func (f *following) check() error { return nil }
