package client

import (
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/proto/placementpb"
)

// Member asks the sequencer to change the members, or to list the jobs. The request is sent
// again if the session changes before the answer.
func (c *Client) Member(r *placementpb.MemberRequest, done func(*placementpb.MemberResult, error)) (withdraw func()) {
	return ask(c, repeated, (*placementpb.FromSequencer).GetMember, done, func(id uint64) placementpb.ToSequencerBody {
		numbered := proto.CloneOf(r)
		numbered.Id = id
		return &placementpb.ToSequencer_Member{Member: numbered}
	})
}
