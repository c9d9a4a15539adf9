package client

import "github.com/hawser-kv/hawser/proto/placementpb"

// Upgrade asks S to raise the cluster version. It is asked again when the session changes
// before the answer.
func (c *Client) Upgrade(version placementpb.Version, done func(*placementpb.UpgradeResult, error)) (withdraw func()) {
	return ask(c, repeated, (*placementpb.FromSequencer).GetUpgrade, done, func(id uint64) placementpb.ToSequencerBody {
		return &placementpb.ToSequencer_Upgrade{Upgrade: &placementpb.UpgradeRequest{Id: id, Version: uint32(version)}}
	})
}
