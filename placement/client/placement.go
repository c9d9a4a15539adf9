package client

import (
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/proto/placementpb"
)

// Placement sends an operator's request to the planner. It is sent again when the session
// changes before the answer, which is safe for every action.
func (c *Client) Placement(r *placementpb.PlacementRequest, done func(*placementpb.PlacementResult, error)) (withdraw func()) {
	q := proto.CloneOf(r)
	return ask(c, repeated, &q.Id, &placementpb.ToSequencer_Placement{Placement: q}, (*placementpb.FromSequencer).GetPlacement, done)
}

// ReportStore sends a report on the node's store. It is dropped if there is no session.
func (c *Client) ReportStore(r *placementpb.StoreReport) {
	c.Send(&placementpb.ToSequencer{Body: &placementpb.ToSequencer_StoreReport{StoreReport: r}})
}
