package proxy

import (
	"context"
	"time"

	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proxy/admin"
)

// newAdmin returns the admin service for clients.
func (s *Server) newAdmin() *admin.Service {
	cfg := s.adminConfig()
	if storage := s.cfg.extensions().backups; storage != nil {
		all := backups{storage: storage, admission: s.cfg.Admission}
		cfg.Backups = all
		cfg.TenantBackups = (&tenantBackups{backups: all, guard: s.cfg.Guard, clusterID: cfg.ClusterID}).forCaller
	}
	return admin.New(cfg)
}

// adminConfig has all but the source of backups, which depends on the caller.
func (s *Server) adminConfig() admin.Config {
	c := &s.cfg
	return admin.Config{
		ClusterID: c.ClusterID, MemberID: c.MemberID, Version: c.Version, RequestTimeout: c.RequestTimeout, Draining: s.draining,
		Access: adminAccess{c.Guard}, Router: c.Router, Replicas: c.Replicas, Members: adminMembers{c.Members, c.Guard, c.RequestTimeout},
		Leader: c.Meta.Leader, Alarms: c.warnings().on, Placement: c.Placement, ClusterVersion: c.ClusterVersion,
		Policy: c.Policy, Inspector: c.Inspector, NodeLoads: c.NodeLoads, TransferLeader: c.TransferLeader, Diagnose: c.Diagnose,
		Follower: c.Follower, OpenMoves: c.OpenMoves, Tenants: adminTenants{c.Guard, c.Router, c.extensions().backups}, History: c.History, Now: c.Now,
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
	guard   *Guard
	timeout time.Duration
}

func (a adminMembers) Known(ctx context.Context) ([]*placementpb.Node, error) {
	members, err := a.Members.Members(ctx, false)
	nodes := make([]*placementpb.Node, len(members))
	for i, m := range members {
		nodes[i] = &placementpb.Node{NodeId: m.ID, Name: m.Name, PeerUrls: m.PeerURLs, ClientUrls: m.ClientURLs, Version: m.Version}
	}
	return nodes, err
}

func (a adminMembers) ChangeAsRoot(ctx context.Context, r *placementpb.MemberRequest) (*placementpb.MemberResult, error) {
	return askMembers(ctx, a.guard, a.Members, a.timeout, r)
}

func (adminMembers) Refusal(result *placementpb.MemberResult) error { return memberError(result) }
