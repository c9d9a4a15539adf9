package simulation

import (
	"fmt"
	"math"
	"slices"
	"strings"

	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/placement/auth"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// accessRecord is the harness's own record of who may use which keys. It is made of requests and their
// answers, and never of a node's state. A right may hold from the request that gives it until the
// acknowledgement of one that takes it. One that was given with an ambiguous result may hold for ever.
type accessRecord struct{ rights []*right }

// right is a user's membership of a group, which is a role or a tenant, or a group's permission.
type right struct {
	// user is empty in a permission.
	user, group string
	keys        rangepb.Span
	write       bool
	// settled means that the request can no longer take effect.
	settled bool
	// The right may have held between these revisions, and up to this moment.
	from, through, ended int64
}

// request notes a change that follows all writes up to a revision. The caller reports a definite answer.
func (a *accessRecord) request(change *placementpb.AuthChange, revision int64) (answered func(made bool, revision, moment int64)) {
	given, takes := effectOf(change)
	taken := slices.DeleteFunc(slices.Clone(a.rights), func(r *right) bool { return !r.settled || takes == nil || !takes(r) })
	for _, r := range given {
		r.from, r.through, r.ended = revision, math.MaxInt64, math.MaxInt64
	}
	a.rights = append(a.rights, given...)
	return func(made bool, revision, moment int64) {
		for _, r := range given {
			r.settled = true
		}
		if !made {
			taken = given
		}
		for _, r := range taken {
			r.through, r.ended = min(r.through, revision), min(r.ended, moment)
		}
	}
}

// effectOf returns the rights that a change gives, and selects those that it takes. takes may be nil.
// The harness gives each role one interval, and each name of a tenant one prefix.
func effectOf(change *placementpb.AuthChange) (given []*right, takes func(*right) bool) {
	held := func(user, group string) func(*right) bool {
		return func(r *right) bool { return r.user == user && r.group == group }
	}
	switch c := change.GetChange().(type) {
	case *placementpb.AuthChange_GrantRole:
		return []*right{{user: c.GrantRole.User, group: c.GrantRole.Role}}, nil
	case *placementpb.AuthChange_RevokeRole:
		return nil, held(c.RevokeRole.User, c.RevokeRole.Role)
	case *placementpb.AuthChange_DeleteUser:
		return nil, func(r *right) bool { return r.user == c.DeleteUser.Name }
	case *placementpb.AuthChange_GrantPermission:
		p := c.GrantPermission
		keys := rangepb.Span{Start: p.Interval.Key, End: p.Interval.RangeEnd}
		return []*right{{group: p.Role, keys: keys, write: p.Access != placementpb.AuthAccess_AUTH_ACCESS_READ}}, held("", p.Role)
	case *placementpb.AuthChange_RevokePermission:
		return nil, held("", c.RevokePermission.Role)
	case *placementpb.AuthChange_Tenant:
		t, group := c.Tenant, "tenant "+c.Tenant.Tenant.Name
		for _, user := range t.Users {
			given = append(given, &right{user: user, group: group})
		}
		if t.Action == placementpb.TenantChange_ACTION_CREATE {
			end := slices.Clone(t.Tenant.Prefix)
			end[len(end)-1]++
			given = append(given, &right{group: group, keys: rangepb.Span{Start: t.Tenant.Prefix, End: end}, write: true})
		}
		if t.SetUsers || t.Action == placementpb.TenantChange_ACTION_BEGIN_REMOVAL {
			takes = func(r *right) bool { return r.user != "" && r.group == group }
		}
	}
	return given, takes
}

// has reports whether a membership of a user and a permission of that group together satisfy fits.
func (a *accessRecord) has(user string, fits func(member, permission *right) bool) bool {
	return slices.ContainsFunc(a.rights, func(m *right) bool {
		return m.user == user && slices.ContainsFunc(a.rights, func(p *right) bool { return p.user == "" && p.group == m.group && fits(m, p) })
	})
}

// checkRequest takes a request that began at a moment and has just succeeded.
func (a *accessRecord) checkRequest(user string, req *mvcc.Request, began int64) error {
	for _, s := range req.Spans() {
		if !a.has(user, func(m, p *right) bool {
			return min(m.ended, p.ended) >= began && p.keys.Covers(rangepb.Span{Start: s.Start, End: s.End}) && (p.write || !s.Write)
		}) {
			return fmt.Errorf("%s did %v: by the administrator's requests, no state of authentication allows it", user, s)
		}
	}
	return nil
}

// checkCopy requires that whoever can read a version in a copy could do so while it was current, which is
// before the revision replaced (R16).
func (a *accessRecord) checkCopy(users *auth.View, kv *mvccpb.KeyValue, replaced int64, exempt func(user string) bool) error {
	var strangers []string
	users.Users(func(u *auth.User) {
		if !users.Enabled() || u.Name == "root" || exempt(u.Name) || users.Allows(u.Name, users.Revision(), kv.Key, nil, false) != nil {
			return
		}
		if !a.has(u.Name, func(m, p *right) bool {
			return p.keys.Contains(kv.Key) && max(m.from, p.from, kv.ModRevision) <= min(m.through, p.through, replaced-1)
		}) {
			strangers = append(strangers, u.Name)
		}
	})
	if len(strangers) > 0 {
		return fmt.Errorf("%s can read %q of revision %d, and never could before (R16)", strings.Join(strangers, ", "), kv.Key, kv.ModRevision)
	}
	return nil
}

// changeAuth sends a change as root, and enters it in the record.
func (n *simNode) changeAuth(change *placementpb.AuthChange, done func(*placementpb.AuthResult, error)) {
	w, life, answered := n.w, n.life, n.asks()
	record := w.authority.record.request(change, w.clients[0].lastRevision())
	n.front().Client.ChangeAuth("root", change, func(res *placementpb.AuthResult, err error) {
		if answered(); err == nil && n.life == life && (!res.Refused || res.Refusal != 0) {
			record(!res.Refused, res.Revision, w.moment)
		}
		done(res, err)
	})
}
