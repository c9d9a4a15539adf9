package auth

import "cmp"

// A JWT carries the auth revision of its login. As in etcd, any later change ends it. While there are
// tenants, only a change of its own user does (R15): the permissions are the current ones in any case.

// endTokens records whose tokens a change ends, in the state that it is making of old and in its rows.
func (s *State) endTokens(old *State, rows *Rows, personal bool) {
	s.personalSince = 0
	if personal && s.tenants.Len() > 0 {
		s.personalSince = cmp.Or(old.personalSince, old.revision)
		for _, row := range rows.Users {
			u := *s.User(row.Name)
			u.changed, row.Changed = s.revision, s.revision
			s.users.ReplaceOrInsert(&u)
		}
	}
	rows.Header = s.header()
}

// tokenHolds reports whether a user's token of an earlier revision is still good.
func (v *View) tokenHolds(user string, revision uint64) bool {
	if v.personalSince == 0 || revision < v.personalSince {
		return false
	}
	p := v.subject(user)
	return p != nil && revision >= p.user.changed
}
