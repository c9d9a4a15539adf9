package client

import "github.com/hawser-kv/hawser/proto/placementpb"

// Upgrade asks the sequencer for the next step towards the highest cluster version of this release. The request
// is sent again if the session changes before the answer.
func (c *Client) Upgrade(done func(*placementpb.UpgradeResult, error)) (withdraw func()) {
	q := &placementpb.UpgradeRequest{Version: uint32(placementpb.MaxVersion)}
	return ask(c, repeated, &q.Id, &placementpb.ToSequencer_Upgrade{Upgrade: q}, (*placementpb.FromSequencer).GetUpgrade, done)
}
