// Package admin is the operators' gRPC service, the comparison of replicas (check*.go) and the web console
// (console.go). The service keeps no state: it asks the sequencer, the router and the other nodes. Each job has its own
// type, and Service combines them.
//
// With authentication on, it must never serve a caller who is not root, except about that caller's own tenant, or an
// operator without any key (operators.go). A check never stops a replica without a majority against it. The console
// offers no call that writes or returns a value.
package admin

import (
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
	*moveService
	adminpb.UnsafeAdminServer
}

// New returns the service.
func New(cfg Config) *Service {
	c := &cluster{cfg}
	planner := &plannerService{c}
	quotas := &policyService{plannerService: planner}
	return &Service{
		rangeService:   &rangeService{c},
		nodeService:    &nodeService{c},
		plannerService: planner,
		statusService:  &statusService{c},
		upgradeService: &upgradeService{c},
		checkService:   &checkService{c},
		inspectService: &inspectService{cluster: c},
		policyService:  quotas,
		tenantService:  &tenantService{cluster: c, quotas: quotas},
		backupService:  &backupService{c},
		followService:  &followService{access: cfg.Access, follower: cfg.Follower},
		moveService:    &moveService{cluster: c},
	}
}
