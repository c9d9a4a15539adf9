// Package admin is the operators' gRPC service, which the hawser command and the web console call.
// With authentication on, every call is for root alone. The service keeps no state: it asks the
// sequencer, the router and the other nodes. Each job has its own type, and Service combines them.
package admin

import (
	"time"

	"github.com/hawser-kv/hawser/proto/adminpb"
)

// Service implements adminpb.AdminServer.
type Service struct {
	*rangeService
	*nodeService
	*plannerService
	*statusService
	*upgradeService
	*checkService
	*inspectService
	*policyService
	*tenantService
	*backupService
	*followService
	moveService
	unimplemented
}

// unimplemented puts gRPC's defaults one level deeper than the jobs' methods, which thus win.
type unimplemented struct {
	adminpb.UnimplementedAdminServer
}

// New returns the service.
func New(cfg Config) *Service {
	if cfg.Now == nil {
		cfg.Now = time.Now
	}
	c := &cluster{
		clusterID: cfg.ClusterID, memberID: cfg.MemberID, requestTimeout: cfg.RequestTimeout, draining: cfg.Draining,
		access: cfg.Access, router: cfg.Router, replicas: cfg.Replicas, members: cfg.Members, placement: cfg.Placement,
		clusterVersion: cfg.ClusterVersion, leader: cfg.Leader, nodeLoads: cfg.NodeLoads, history: cfg.History, now: cfg.Now,
		ext: extensionsOf(&cfg),
	}
	quotas := &policyService{planner: &plannerService{c}, policy: cfg.Policy}
	backups := &backupService{cfg.Access, cfg.Backups, cfg.ClusterID, cfg.Draining, cfg.Now, cfg.TenantBackups}
	return &Service{
		rangeService:   &rangeService{c, cfg.TransferLeader},
		nodeService:    &nodeService{c, cfg.Version, cfg.Diagnose, backups},
		plannerService: &plannerService{c},
		statusService:  &statusService{c, cfg.Alarms, cfg.OpenMoves},
		upgradeService: &upgradeService{c},
		checkService:   &checkService{c},
		inspectService: &inspectService{access: cfg.Access, inspector: cfg.Inspector, policy: cfg.Policy, tenants: cfg.Tenants, history: cfg.History},
		policyService:  quotas,
		tenantService:  &tenantService{c: c, tenants: cfg.Tenants, quotas: quotas},
		backupService:  backups,
		moveService:    moveService{whole: &followService{access: cfg.Access, follower: cfg.Follower}, followers: c.ext.followers},
		followService:  &followService{access: cfg.Access, follower: cfg.Follower, checker: c.ext.followChecker},
	}
}
