// Package admin is the operators' gRPC service and the web console
// (console.go). The service keeps no state: it asks the sequencer, the router and the other nodes. Each subject has its own
// type with only the dependencies that it uses, and Service composes them.
//
// With authentication on, it must never serve a caller who is not root, except about that caller's own tenant, or an
// operator without any key (operators.go). The console
// offers no call that writes or returns a value.
package admin

import (
	"github.com/hawser-kv/hawser/proto/adminpb"
)

// Service implements adminpb.AdminServer, and the other services for operators. Each call belongs to one of its subjects.
type Service struct {
	*rangeService
	*checkService
	*recoveryService
	*nodeService
	*serverInfoService
	*diagnoseService
	*upgradeService
	*placementService
	*ruleService
	*settingsService
	*jobService
	*statusService
	*statusMetrics
	*inspectService
	*policyService
	*tenantService
	*tenantHistoryService
	*importService
	*backupService
	*followService
	*moveService

	adminpb.UnsafeAdminServer
	adminpb.UnsafeEventsServer
	adminpb.UnsafeQuotasServer
	adminpb.UnsafeTenantsServer
	adminpb.UnsafeTenantHistoryServer
	adminpb.UnsafeTenantImportsServer
	adminpb.UnsafeTenantMovesServer
	adminpb.UnsafeFollowServer
	adminpb.UnsafePreflightServer
}

// New returns the service. It gives each subject its part of the configuration.
func New(c Config) *Service {
	planner := &plannerClient{access: c.Access, cluster: c.Cluster, members: c.Members, refusal: c.Refusal, requestTimeout: c.RequestTimeout}
	survey := &surveyor{
		clusterID: c.ClusterID, planner: planner, router: c.Router, cluster: c.Cluster, members: c.Members,
		version: c.ClusterVersion, leader: c.Leader, alarms: c.Alarms, requestTimeout: c.RequestTimeout,
	}
	data := &tenantData{router: c.Router, tenants: c.Tenants}
	return &Service{
		rangeService: &rangeService{
			memberID: c.MemberID, access: c.Access, router: c.Router, cluster: c.Cluster, members: c.Members, replicas: c.Replicas,
			planner: planner, version: c.ClusterVersion,
		},
		checkService: &checkService{
			access: c.Access, router: c.Router, cluster: c.Cluster, members: c.Members, requestTimeout: c.RequestTimeout, draining: c.Draining,
		},

		recoveryService: &recoveryService{access: c.Access, cluster: c.Cluster, draining: c.Draining},
		nodeService:     &nodeService{access: c.Access, router: c.Router, cluster: c.Cluster, members: c.Members, planner: planner, inspector: c.Inspector},
		serverInfoService: &serverInfoService{
			clusterID: c.ClusterID, memberID: c.MemberID, release: c.Version, access: c.Access, backups: c.Backups,
			router: c.Router, cluster: c.Cluster, version: c.ClusterVersion, replicas: c.Replicas,
		},
		diagnoseService: &diagnoseService{access: c.Access, cluster: c.Cluster, members: c.Members, draining: c.Draining},
		upgradeService:  &upgradeService{access: c.Access, version: c.ClusterVersion, cluster: c.Cluster, members: c.Members},

		placementService: &placementService{access: c.Access, planner: planner, members: c.Members, version: c.ClusterVersion},
		ruleService:      &ruleService{access: c.Access, planner: planner, members: c.Members, usage: c.Inspector},
		settingsService:  &settingsService{access: c.Access, planner: planner, members: c.Members, router: c.Router, requestTimeout: c.RequestTimeout},
		jobService:       &jobService{access: c.Access, planner: planner, members: c.Members, refusal: c.Refusal, requestTimeout: c.RequestTimeout},
		policyService:    &policyService{access: c.Access, planner: planner, policy: c.Policy, router: c.Router},

		statusService: &statusService{access: c.Access, surveyor: survey, inspector: c.Inspector, history: c.History},
		statusMetrics: &statusMetrics{memberID: c.MemberID, leader: c.Leader, surveyor: survey},
		inspectService: &inspectService{
			access: c.Access, inspector: c.Inspector, history: c.History, policy: c.Policy, tenants: c.Tenants,
			router: c.Router, cluster: c.Cluster, members: c.Members,
		},

		tenantService: &tenantService{
			access: c.Access, router: c.Router, tenants: c.Tenants, history: c.History, data: data,
			defaults: &tenantDefaulter{planner: planner, policy: c.Policy},
			risks:    &tenantRisks{access: c.Access, router: c.Router, tenants: c.Tenants, data: data},
		},
		tenantHistoryService: &tenantHistoryService{access: c.Access, router: c.Router, history: c.History},
		importService:        &importService{access: c.Access, router: c.Router, tenants: c.Tenants, data: data},

		backupService: &backupService{clusterID: c.ClusterID, access: c.Access, backups: c.Backups, cluster: c.Cluster, draining: c.Draining},
		followService: &followService{access: c.Access, follower: c.Follower},
		moveService:   &moveService{access: c.Access, follower: c.Follower},
	}
}
