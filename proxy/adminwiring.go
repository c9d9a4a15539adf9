package proxy

import (
	"context"
	"slices"

	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proxy/admin"
)

// adminConfig returns that of the admin service for clients.
func (s *Server) adminConfig() admin.Config {
	c := &s.cfg
	return admin.Config{
		ClusterID: c.ClusterID, MemberID: c.MemberID, Version: c.Version, RequestTimeout: c.RequestTimeout, Draining: s.draining,
		Router: c.Router, Inspector: c.Inspector, History: c.History,
		Access: adminAccess{c.Guard}, Cluster: c.Cluster, ClusterVersion: c.ClusterVersion, Replicas: c.Storage, Members: c.Members, Refusal: memberError,
		Policy: c.Policy, Tenants: adminTenants{c}, Follower: c.Follower, Leader: c.Meta.Leader, Alarms: c.shownAlarms,
		Backups: (&tenantBackups{backups: backups{Config: c}}).forCaller,
	}
}

// adminAccess implements admin.Access.
type adminAccess struct{ guard *Guard }

func (a adminAccess) CheckRoot(ctx context.Context) error {
	_, err := a.guard.admin(ctx)
	return toGRPC(err)
}

// operatorKey is the key whose permission makes a role that of operators. Only one for reading exactly this key counts,
// so no role gets these rights by its name or by a prefix, and the stored roles have etcd's format.
const operatorKey = "hawser:operator"

func (a adminAccess) IsOperator(ctx context.Context) bool {
	c, err := a.guard.who(ctx)
	if err != nil || c.space.ID() != 0 || c.view.Admin(c.User) == nil {
		return false
	}
	roles, _ := c.view.RolesOf(c.User)
	return slices.ContainsFunc(roles, func(role string) bool {
		permissions, _ := c.view.PermissionsOf(role)
		return slices.ContainsFunc(permissions, func(p *placementpb.AuthPermission) bool {
			return string(p.Interval.Key) == operatorKey && len(p.Interval.RangeEnd) == 0 && p.Access == placementpb.AuthAccess_AUTH_ACCESS_READ
		})
	})
}

func (a adminAccess) AsRoot(ctx context.Context, do func(permit uint64) error) error {
	for {
		c, err := a.guard.admin(ctx)
		if err != nil {
			return err
		}
		if err := do(c.view.Permit()); !a.guard.again(ctx, &c, err) {
			return err
		}
	}
}

func (adminAccess) Status(err error) error { return toGRPC(err) }
