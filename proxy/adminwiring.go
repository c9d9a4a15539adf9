package proxy

import (
	"context"

	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proxy/admin"
)

// adminConfig returns that of the admin service for clients.
func (s *Server) adminConfig() admin.Config {
	c := &s.cfg
	return admin.Config{
		ClusterID: c.ClusterID, MemberID: c.MemberID, Version: c.Version, RequestTimeout: c.RequestTimeout, Draining: s.draining,
		Router: c.Router, Inspector: c.Inspector, History: c.History,
		Access: adminAccess{c.Guard}, Cluster: c.Cluster, ClusterVersion: c.ClusterVersion, Replicas: c.Storage, Members: adminMembers{c.Members, c},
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

// adminMembers implements admin.Members.
type adminMembers struct {
	Members
	cfg *Config
}

func (a adminMembers) ChangeAsRoot(ctx context.Context, r *placementpb.MemberRequest) (*placementpb.MemberResult, error) {
	return a.cfg.askMembers(ctx, r)
}

func (adminMembers) Refusal(result *placementpb.MemberResult) error { return memberError(result) }
