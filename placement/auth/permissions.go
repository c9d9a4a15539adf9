package auth

import (
	"bytes"
	"slices"

	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// grantable says whether a permission may be for the interval (etcd/A10): it has a
// key and is not empty.
func grantable(i *placementpb.AuthInterval) bool {
	return len(i.Key) > 0 && (len(i.RangeEnd) == 0 || isOpen(i.RangeEnd) || bytes.Compare(i.Key, i.RangeEnd) < 0)
}

// isOpen says whether a range end means that there is no end.
func isOpen(rangeEnd []byte) bool { return len(rangeEnd) == 1 && rangeEnd[0] == 0 }

// spans are the result of rangepb.Union.
type spans []rangepb.Span

// cover says whether one of them holds all keys of a request. The keys of an
// interval that ends before it begins are taken for its first, as etcd does.
func (m spans) cover(key, rangeEnd []byte) bool {
	// The last that does not begin behind the key.
	at, found := slices.BinarySearchFunc(m, key, func(s rangepb.Span, key []byte) int { return bytes.Compare(s.Start, key) })
	if !found {
		at--
	}
	if at < 0 || !m[at].Contains(key) {
		return false
	}
	end := m[at].End
	if len(end) == 0 || len(rangeEnd) == 0 {
		return true
	}
	return !isOpen(rangeEnd) && bytes.Compare(rangeEnd, end) <= 0
}

// permissions is what a user may read and write, by all roles together; immutable.
type permissions struct {
	read, write spans
	// Of which user and roles it is made. They are immutable too, so it holds as long
	// as these are those of the state.
	user  *User
	roles []*Role
}

// permissionsOf merges what the roles of the user allow.
func (s *State) permissionsOf(u *User) *permissions {
	p := &permissions{user: u, roles: s.heldRoles(u)}
	var read, write []rangepb.Span
	for _, r := range p.roles {
		for _, q := range r.permissions {
			// As in etcd, any number may be granted as the access. Unknown ones allow nothing.
			keys := rangepb.SpanOf(q.Interval.Key, q.Interval.RangeEnd)
			if allowsReads(q) {
				read = append(read, keys)
			}
			if q.Access == placementpb.AuthAccess_AUTH_ACCESS_WRITE || q.Access == placementpb.AuthAccess_AUTH_ACCESS_READ_WRITE {
				write = append(write, keys)
			}
		}
	}
	p.read, p.write = rangepb.Union(read), rangepb.Union(write)
	return p
}

// of says whether p is what the state would merge for the user.
func (p *permissions) of(s *State, u *User) bool {
	return p.user == u && slices.Equal(p.roles, s.heldRoles(u))
}

// heldRoles returns the roles of a user that exist. It may hold root without a role of that name.
func (s *State) heldRoles(u *User) (roles []*Role) {
	for _, h := range u.held {
		if r := s.Role(h.Name); r != nil && s.holds(h) {
			roles = append(roles, r)
		}
	}
	return roles
}
