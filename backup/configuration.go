package backup

import (
	"fmt"

	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/backup/archive"
	"github.com/hawser-kv/hawser/placement/auth"
	"github.com/hawser-kv/hawser/placement/meta"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// decodeAuth returns the users and roles of a backup, and the configuration that is stored with
// them. That is nil if the cluster had none, or if its release did not save it.
func decodeAuth(saved archive.State) (*auth.State, *placementpb.Configuration, error) {
	all, err := saved.Users()
	if err != nil {
		return nil, nil, err
	}
	state, err := auth.FromSnapshot(all)
	if err != nil {
		return nil, nil, fmt.Errorf("%w: its users and roles are invalid: %w", archive.ErrDamaged, err)
	}
	if err := meta.CheckPolicy(all.Configuration.GetPolicy(), state); err != nil {
		return nil, nil, fmt.Errorf("%w: its quotas or limits are invalid: %w", archive.ErrDamaged, err)
	}
	if err := checkPlacement(all.Configuration); err != nil {
		return nil, nil, fmt.Errorf("%w: its placement rules, labels or range boundaries are invalid: %w", archive.ErrDamaged, err)
	}
	return state, all.Configuration, nil
}

// NewConfiguration returns a cluster's configuration as a backup keeps it: nil if nothing is set. boundaries
// are those of ManualBoundaries.
func NewConfiguration(members *placementpb.NodeList, policy *placementpb.Policy, boundaries [][]byte) *placementpb.Configuration {
	c := &placementpb.Configuration{Boundaries: boundaries}
	if settings := members.GetHeader().GetSettings(); proto.Size(settings) > 0 {
		c.Settings = settings
	}
	for _, n := range members.GetNodes() {
		if n.Name != "" && len(n.AllLabels())+len(n.ConfiguredLabels) > 0 {
			c.Members = append(c.Members, &placementpb.Node{Name: n.Name, Zone: n.Zone, Labels: n.Labels, ConfiguredLabels: n.ConfiguredLabels})
		}
	}
	if proto.Size(policy) > 0 {
		c.Policy = policy
	}
	if proto.Size(c) == 0 {
		return nil
	}
	return c
}
