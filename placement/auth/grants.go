package auth

import (
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/internal/access"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// This file relates the state to the keyspace's revisions (R16). A date is the newest revision at the
// time of a change. It is 0 in rows that etcd or an earlier release has written.

// Grants returns the grants of the users who lack the role root, or none if authentication is off.
func (s *State) Grants() (all []access.Grant) {
	s.Users(func(u *User) { all = append(all, s.grantsOf(u)...) })
	return all
}

// grantsOf accepts a nil user.
func (s *State) grantsOf(u *User) (all []access.Grant) {
	if u == nil || !s.enabled || s.IsRoot(u) {
		return nil
	}
	if t := s.tenants.ByID(u.Tenant); t != nil {
		return []access.Grant{{User: u.Name, Tenant: t.Name, Start: t.Prefix, End: t.End(), Since: max(u.since, t.Created), Undated: u.since == 0}}
	}
	for _, r := range s.heldRoles(u) {
		for _, p := range r.permissions {
			if keys := rangepb.SpanOf(p.Interval.Key, p.Interval.RangeEnd); allowsReads(p) {
				all = append(all, access.Grant{User: u.Name, Start: keys.Start, End: keys.End, Since: max(u.since, p.Since), Undated: u.since == 0 || p.Since == 0})
			}
		}
	}
	return all
}

func allowsReads(p *placementpb.AuthPermission) bool {
	return p.Access == placementpb.AuthAccess_AUTH_ACCESS_READ || p.Access == placementpb.AuthAccess_AUTH_ACCESS_READ_WRITE
}

// Coverage returns a function that reports whether the grants together cover an interval, as etcd names it.
func Coverage(grants []access.Grant) func(key, rangeEnd []byte) bool {
	all := make([]rangepb.Span, len(grants))
	for i, g := range grants {
		all[i] = rangepb.Span{Start: g.Start, End: g.End}
	}
	return spans(rangepb.Union(all)).cover
}

func anyUndated(grants []access.Grant) bool {
	return slices.ContainsFunc(grants, func(g access.Grant) bool { return g.Undated })
}

// DatedAfter supplies the missing dates of a state that was current at a revision. A user who may read
// no more than in an earlier state keeps its date from there, and any other gets the revision.
func (s *State) DatedAfter(earlier *State, revision int64) *State {
	return s.redated(func(u *User) int64 {
		now, before := s.grantsOf(u), earlier.grantsOf(earlier.User(u.Name))
		switch had := Coverage(before); {
		case !anyUndated(now):
			return u.since
		case slices.ContainsFunc(now, func(g access.Grant) bool { return !had(g.Start, g.RangeEnd()) }):
			return max(u.since, revision)
		case anyUndated(before):
			return u.since
		}
		return max(u.since, access.LastGranted(before))
	}, func(since int64) int64 { return max(since, 1) }) // The dates of a permission's users stand for its own.
}

// roleReads reports whether a role exists and has a permission to read.
func (s *State) roleReads(name string) bool {
	r := s.Role(name)
	return r != nil && slices.ContainsFunc(r.permissions, allowsReads)
}

// grantedBy returns a copy in which no user or permission has a date above a revision.
func (s *State) grantedBy(revision int64) *State {
	return s.redated(func(u *User) int64 { return min(u.since, revision) }, func(since int64) int64 { return min(since, revision) })
}

// redated returns a copy with other dates.
func (s *State) redated(ofUser func(*User) int64, ofPermission func(since int64) int64) *State {
	n := *s
	empty := New() // Cloning would write to trees that other goroutines may share.
	n.users, n.roles = empty.users, empty.roles
	s.Users(func(u *User) {
		changed := *u
		changed.since = ofUser(u)
		n.users.ReplaceOrInsert(&changed)
	})
	s.Roles(func(r *Role) {
		changed := &Role{ID: r.ID, Name: r.Name}
		for _, p := range r.permissions {
			p = proto.CloneOf(p)
			p.Since = ofPermission(p.Since)
			changed.permissions = append(changed.permissions, p)
		}
		n.roles.ReplaceOrInsert(changed)
	})
	return &n
}
