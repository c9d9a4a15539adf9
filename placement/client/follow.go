package client

import "github.com/hawser-kv/hawser/proto/placementpb"

// Follow sends a request about following (R14), which must not change any more. It is sent again
// when the session changes before the answer.
func (c *Client) Follow(r *placementpb.FollowRequest, done func(*placementpb.FollowResult, error)) (withdraw func()) {
	q := &placementpb.FollowRequest{Change: r.Change, Ingest: r.Ingest, ListLeases: r.ListLeases, Tenant: r.Tenant}
	return ask(c, repeated, &q.Id, &placementpb.ToSequencer_Follow{Follow: q}, (*placementpb.FromSequencer).GetFollow, done)
}
