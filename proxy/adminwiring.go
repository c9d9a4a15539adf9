package proxy

import (
	"context"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proxy/admin"
	"github.com/hawser-kv/hawser/proxy/guard"
	"github.com/hawser-kv/hawser/proxy/past"
)

// adminConfig returns that of the admin service for clients.
func (s *Server) adminConfig() admin.Config {
	c := &s.cfg
	return admin.Config{
		ClusterID: c.ClusterID, MemberID: c.MemberID, Version: c.Version, RequestTimeout: c.RequestTimeout, Draining: s.draining,
		Router: c.Router, Inspector: c.Inspector, History: c.History,
		Access: adminAccess{c.Guard}, Cluster: c.Cluster, ClusterVersion: c.ClusterVersion, Replicas: c.Storage, Members: c.Members, Refusal: memberError,
		Policy: c.Policy, Tenants: s.addOns.Tenants, Follower: c.Follower, Leader: c.Meta.Leader, Alarms: c.shownAlarms,
		Backups: s.addOns.Backups,
	}
}

// adminAccess implements admin.Access.
type adminAccess struct{ guard *guard.Guard }

func (a adminAccess) CheckRoot(ctx context.Context) error {
	_, err := a.guard.Admin(ctx)
	return ToGRPC(err)
}

// operatorKey is the key whose permission makes a role that of operators. Only one for reading exactly this key counts,
// so no role gets these rights by its name or by a prefix, and the stored roles have etcd's format.
const operatorKey = "hawser:operator"

func (a adminAccess) IsOperator(ctx context.Context) bool {
	c, err := a.guard.Who(ctx)
	if err != nil || c.InTenant() || c.View.Admin(c.User) == nil {
		return false
	}
	roles, _ := c.View.RolesOf(c.User)
	return slices.ContainsFunc(roles, func(role string) bool {
		permissions, _ := c.View.PermissionsOf(role)
		return slices.ContainsFunc(permissions, func(p *placementpb.AuthPermission) bool {
			return string(p.Interval.Key) == operatorKey && len(p.Interval.RangeEnd) == 0 && p.Access == placementpb.AuthAccess_AUTH_ACCESS_READ
		})
	})
}

func (a adminAccess) AsRoot(ctx context.Context, do func(permit uint64) error) error {
	for {
		c, err := a.guard.Admin(ctx)
		if err != nil {
			return err
		}
		if err := do(c.View.Permit()); !a.guard.Again(ctx, &c, err) {
			return err
		}
	}
}

func (adminAccess) Status(err error) error { return ToGRPC(err) }

// revisionDates returns the part of the Past service that needs no login.
func (c *Config) revisionDates() past.Dates {
	return past.Dates{Cluster: c.Cluster, Timeout: c.RequestTimeout, Status: ToGRPC}
}

// pastServer returns the Past service for clients, whose calls pass the gates of a read in kv.
func (c *Config) pastServer(kv pb.KVServer) *past.Server {
	return &past.Server{
		Dates: c.revisionDates(), ClusterID: c.ClusterID, Guard: c.Guard, Backups: c.Backups,
		Members: c.Members, ClusterVersion: c.ClusterVersion, Follower: c.Follower, Range: kv.Range,
		Charge: func(reader *guard.Caller, rows, bytes int64) {
			ratesOf(c.Limiter, reader).spend(work{rows: rows, bytes: bytes})
		},
	}
}

func (a adminAccess) SpareConnection(ctx context.Context, user string) {
	a.guard.SpareConnection(ctx, user)
}
