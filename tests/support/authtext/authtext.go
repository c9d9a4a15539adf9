// Package authtext is changes and states of authentication as text, for the tests of
// placement.
package authtext

import (
	"fmt"
	"strings"

	"github.com/hawser-kv/hawser/placement/auth"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// Parse returns the change that a line says; ok is false if it says none:
//
//	enable | disable
//	add-user NAME [HASH | no-password] | set-password NAME HASH | delete-user NAME
//	add-role NAME | delete-role NAME | grant-role USER ROLE | revoke-role USER ROLE
//	grant ROLE read|write|readwrite KEY [END] | revoke ROLE KEY [END]
//
// The word "" is empty, and \0 in an END is a zero byte.
func Parse(line string) (change *placementpb.AuthChange, ok bool) {
	w := strings.Fields(line)
	at := func(i int) string {
		if i >= len(w) || w[i] == `""` {
			return ""
		}
		return strings.ReplaceAll(w[i], `\0`, "\x00")
	}
	c := &placementpb.AuthChange{}
	switch at(0) {
	case "enable":
		c.Change = &placementpb.AuthChange_Enable{Enable: &placementpb.AuthEnable{}}
	case "disable":
		c.Change = &placementpb.AuthChange_Disable{Disable: &placementpb.AuthDisable{}}
	case "add-user":
		u := &placementpb.AuthAddUser{Name: at(1), Hash: at(2)}
		if at(2) == "no-password" {
			u.Hash, u.NoPassword = "", true
		}
		c.Change = &placementpb.AuthChange_AddUser{AddUser: u}
	case "set-password":
		c.Change = &placementpb.AuthChange_SetPassword{SetPassword: &placementpb.AuthSetPassword{Name: at(1), Hash: at(2)}}
	case "delete-user":
		c.Change = &placementpb.AuthChange_DeleteUser{DeleteUser: &placementpb.AuthDeleteUser{Name: at(1)}}
	case "add-role":
		c.Change = &placementpb.AuthChange_AddRole{AddRole: &placementpb.AuthAddRole{Name: at(1)}}
	case "delete-role":
		c.Change = &placementpb.AuthChange_DeleteRole{DeleteRole: &placementpb.AuthDeleteRole{Name: at(1)}}
	case "grant-role":
		c.Change = &placementpb.AuthChange_GrantRole{GrantRole: &placementpb.AuthGrantRole{User: at(1), Role: at(2)}}
	case "revoke-role":
		c.Change = &placementpb.AuthChange_RevokeRole{RevokeRole: &placementpb.AuthRevokeRole{User: at(1), Role: at(2)}}
	case "grant":
		g := &placementpb.AuthGrantPermission{Role: at(1)}
		if len(w) > 2 {
			g.Access = map[string]placementpb.AuthAccess{"read": 0, "write": 1, "readwrite": 2, "nothing": 7}[at(2)]
			g.Interval = interval(at(3), at(4))
		}
		c.Change = &placementpb.AuthChange_GrantPermission{GrantPermission: g}
	case "revoke":
		c.Change = &placementpb.AuthChange_RevokePermission{RevokePermission: &placementpb.AuthRevokePermission{
			Role: at(1), Interval: interval(at(2), at(3))}}
	default:
		return nil, false
	}
	return c, true
}

// MustParse is Parse of a line that says a change.
func MustParse(line string) *placementpb.AuthChange {
	c, ok := Parse(line)
	if !ok {
		panic("no change of authentication: " + line)
	}
	return c
}

func interval(key, end string) *placementpb.AuthInterval {
	return &placementpb.AuthInterval{Key: []byte(key), RangeEnd: []byte(end)}
}

// Dump prints a state.
func Dump(s *auth.State) string {
	var out strings.Builder
	fmt.Fprintf(&out, "auth enabled=%v revision=%d\n", s.Enabled(), s.Revision())
	s.Roles(func(r *auth.Role) {
		fmt.Fprintf(&out, "role %s:", r.Name)
		for _, p := range r.Permissions() {
			fmt.Fprintf(&out, " %s[%s", strings.ToLower(strings.ReplaceAll(strings.TrimPrefix(p.Access.String(), "AUTH_ACCESS_"), "_", "")), p.Interval.Key)
			if len(p.Interval.RangeEnd) > 0 {
				fmt.Fprintf(&out, ",%s)", strings.ReplaceAll(string(p.Interval.RangeEnd), "\x00", `\0`))
			} else {
				out.WriteString("]")
			}
		}
		out.WriteString("\n")
	})
	s.Users(func(u *auth.User) {
		fmt.Fprintf(&out, "user %s: %v", u.Name, s.RolesOf(u))
		if u.NoPassword {
			out.WriteString(" no password")
		} else {
			fmt.Fprintf(&out, " %q", u.Password)
		}
		out.WriteString("\n")
	})
	return out.String()
}
