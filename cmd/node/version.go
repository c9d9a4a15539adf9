package node

import (
	"context"
	"fmt"

	"github.com/hawser-kv/hawser/placement/client"
	"github.com/hawser-kv/hawser/placement/membership"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// clusterVersion implements proxy.VersionGate.
type clusterVersion struct {
	*membership.Version
	client *client.Client
}

// Raise implements proxy.VersionGate.
func (v *clusterVersion) Raise(ctx context.Context) error {
	res, err := ask(ctx, func(done func(*placementpb.UpgradeResult, error)) func() {
		return v.client.Upgrade(v.Supported(), done)
	})
	switch {
	case err != nil:
		return err
	case len(res.Blockers) > 0:
		return &placementpb.UpgradeError{Version: v.Supported(), Blockers: res.Blockers}
	case res.Refused:
		return fmt.Errorf("hawser: the sequencer refused cluster version %d (%s); upgrade every member first", v.Supported(), res.Reason)
	}
	return nil
}
