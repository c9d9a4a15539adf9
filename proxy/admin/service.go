// Package admin is the operators' gRPC service, the comparison of replicas (check*.go) and the web console
// (console.go). The service keeps no state: it asks the sequencer, the router and the other nodes. Each subject has its own
// file.
//
// With authentication on, it must never serve a caller who is not root, except about that caller's own tenant, or an
// operator without any key (operators.go). A check never stops a replica without a majority against it. The console
// offers no call that writes or returns a value.
package admin

import (
	"github.com/hawser-kv/hawser/proto/adminpb"
)

// Service implements adminpb.AdminServer, and the other services for operators.
type Service struct {
	Config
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

// New returns the service.
func New(cfg Config) *Service { return &Service{Config: cfg} }
