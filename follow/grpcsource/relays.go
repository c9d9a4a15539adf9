package grpcsource

import (
	"context"

	healthpb "google.golang.org/grpc/health/grpc_health_v1"
)

// etcd's metrics count open watch streams, but do not say whose they are. So a server that relays a tenant's watchers
// keeps a stream of the health service open beside each, which they count separately.

// markRelay opens that stream until ctx ends. Without it, the watch counts as a client's.
func (m *member) markRelay(ctx context.Context) {
	_, _ = healthpb.NewHealthClient(m.conn).Watch(ctx, &healthpb.HealthCheckRequest{})
}

// relays returns the number of those streams.
func (s sample) relays() int64 {
	return max(stillOpen(s, s, "grpc_service", healthpb.Health_ServiceDesc.ServiceName), 0)
}
