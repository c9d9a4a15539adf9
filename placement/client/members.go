package client

import (
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/proto/placementpb"
)

// Member asks the sequencer to change the members, or to list the jobs. The request is sent
// again if the session changes before the answer.
func (c *Client) Member(r *placementpb.MemberRequest, done func(*placementpb.MemberResult, error)) (withdraw func()) {
	q := proto.CloneOf(r)
	return ask(c, repeated, &q.Id, &placementpb.ToSequencer_Member{Member: q}, (*placementpb.FromSequencer).GetMember, done)
}
