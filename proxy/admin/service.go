// Package admin is the operators' gRPC service, which the hawser command and the web console call.
// With authentication on, every call is for root alone. The service keeps no state: it asks the
// sequencer, the router and the other nodes. Each job has its own type, and Service combines them.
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
