package node

import (
	"context"
	"time"

	"github.com/hawser-kv/hawser/internal/access"
	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/placement/client"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proxy/rangerecovery"
)

// Recoverer returns what recovers single ranges through this server.
func (f *Frontend) Recoverer() *rangerecovery.Recoverer {
	return &rangerecovery.Recoverer{
		ClusterID: f.ClusterID, NodeID: f.NodeID, Sequencer: patientClient{f.Client}, Local: f.local.recover, Call: f.Keyspace.Ranges.Call,
		Start: f.Router.Start, Members: f.Members.List,
		Grants: func() ([]access.Grant, uint64) {
			users := f.Auth.View()
			return users.Grants(), users.Permit()
		},
	}
}

// patientClient implements rangerecovery.Sequencer.
type patientClient struct{ *client.Client }

func (c patientClient) Placement(t *background.Task, timeout time.Duration, r *placementpb.PlacementRequest) (*placementpb.PlacementResult, error) {
	return client.WhileNotServing(t, timeout, func(done func(*placementpb.PlacementResult, error)) func() {
		return c.Client.Placement(r, done)
	})
}

func (c patientClient) QueryLeases(t *background.Task, timeout time.Duration, leases []int64) (*placementpb.QueryAnswer, error) {
	return client.WhileNotServing(t, timeout, func(done func(*placementpb.QueryAnswer, error)) func() {
		return c.Client.QueryLeases(placementpb.Unchecked, nil, leases, done)
	})
}

// Recover implements placementpb.NodesServer.
func (s peerServer) Recover(ctx context.Context, r *placementpb.RecoveryCall) (*placementpb.RecoveryAnswer, error) {
	if err := placementpb.CheckCluster(s.core.ClusterID, r.ClusterId); err != nil {
		return nil, err
	}
	var answer *placementpb.RecoveryAnswer
	answered := make(chan error, 1)
	s.core.Ranges.Recover(r, func(a *placementpb.RecoveryAnswer, err error) {
		answer = a
		answered <- err
	})
	select {
	case err := <-answered:
		return answer, err
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}
