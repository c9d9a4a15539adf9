package client

import "github.com/hawser-kv/hawser/proto/placementpb"

// Upgrade asks S to raise the cluster version. It is asked again when the session changes
// before the answer.
func (c *Client) Upgrade(version placementpb.Version, done func(*placementpb.UpgradeResult, error)) (withdraw func()) {
	return c.call(true, func(id uint64) *placementpb.ToSequencer {
		return &placementpb.ToSequencer{Body: &placementpb.ToSequencer_Upgrade{
			Upgrade: &placementpb.UpgradeRequest{Id: id, Version: uint32(version)}}}
	}, func(m *placementpb.FromSequencer, err error) { done(m.GetUpgrade(), err) })
}

// storedVersion is for Subscribe.
func (c *Config) storedVersion() uint32 {
	if c.StoredVersion == nil {
		return uint32(placementpb.MaxVersion)
	}
	return c.StoredVersion()
}
