package client

import (
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/proto/placementpb"
)

// Member asks the sequencer to change the members, or to list the jobs. The request is sent
// again if the session changes before the answer.
func (c *Client) Member(r *placementpb.MemberRequest, done func(*placementpb.MemberResult, error)) (withdraw func()) {
	return c.call(true, func(id uint64) *placementpb.ToSequencer {
		numbered := proto.CloneOf(r)
		numbered.Id = id
		return &placementpb.ToSequencer{Body: &placementpb.ToSequencer_Member{Member: numbered}}
	}, func(m *placementpb.FromSequencer, err error) { done(m.GetMember(), err) })
}
