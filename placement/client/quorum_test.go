package client

import (
	"slices"
	"testing"

	"github.com/hawser-kv/hawser/proto/placementpb"
)

// probingS also records the nodes that are probed.
type probingS struct {
	fakeS
	probed []uint64
}

func (p *probingS) Probe(nodeID uint64, _ *placementpb.ToSequencer) {
	p.probed = append(p.probed, nodeID)
}

// TestAnswerWaitsForItsWitnesses has node 1 ask the sequencer of five voters in epoch 3, with
// probe 2. It needs two witnesses, and may be one itself.
func TestAnswerWaitsForItsWitnesses(t *testing.T) {
	witness := func(node, epoch, session, probe uint64) *placementpb.FromSequencer {
		return &placementpb.FromSequencer{ClusterId: 7, Session: session,
			Body: &placementpb.FromSequencer_Witness{Witness: &placementpb.Witness{NodeId: node, Epoch: epoch, Probe: probe}}}
	}
	confirmed := func(probe uint64) *placementpb.FromSequencer {
		return &placementpb.FromSequencer{ClusterId: 7, Epoch: 3, Session: 10, Body: &placementpb.FromSequencer_Confirmed{Confirmed: &placementpb.Confirmed{Probe: probe}}}
	}
	type messages = []*placementpb.FromSequencer
	for _, tc := range []struct {
		name     string
		metaTerm uint64
		then     messages
		accepted bool
	}{
		{"no other witness", 3, nil, false},
		{"another witness", 3, messages{witness(2, 3, 10, 2)}, true},
		{"a witness of a later probe", 3, messages{witness(2, 3, 10, 5)}, true},
		{"a witness of an earlier probe", 3, messages{witness(2, 3, 10, 1)}, false},
		{"a witness of another epoch", 3, messages{witness(2, 4, 10, 2)}, false},
		{"a witness of another session", 3, messages{witness(2, 3, 9, 2)}, false},
		{"a witness without a vote", 3, messages{witness(6, 3, 10, 2)}, false},
		{"its own later term", 4, messages{witness(2, 3, 10, 2), witness(2, 3, 10, 3)}, false},
		{"its own later term and two witnesses", 4, messages{witness(2, 3, 10, 2), witness(3, 3, 10, 2)}, true},
		{"a round", 3, messages{confirmed(2)}, true},
		{"an earlier round", 3, messages{confirmed(1)}, false},
	} {
		t.Run(tc.name, func(t *testing.T) {
			var got events
			link := &probingS{}
			c := newClient(Config{
				ClusterID: 7, NodeID: 1, FirstSession: 10, Link: link, MetaReplica: 1, MetaTerm: func() uint64 { return tc.metaTerm },
				Range: func(uint64, *placementpb.FromSequencer) { got = append(got, "range") }, NewSession: func(_, _ uint64) {}, Cut: func(*placementpb.Cut) {},
			})
			link.c = c
			c.Start()
			link.say(3, 10, &placementpb.Cut{First: true})
			if follows := c.Follows(); (follows == 3) != (tc.metaTerm == 3) {
				t.Errorf("it vouches for epoch %d", follows)
			}
			voters := &placementpb.Quorum{Nodes: []uint64{1, 2, 3, 4}, Needed: 2}
			query := func(name string) {
				c.Query(0, nil, func(*placementpb.QueryAnswer, error) { got = append(got, name) })
			}
			answer := func() {
				m := link.sent[len(link.sent)-1]
				c.Deliver(&placementpb.FromSequencer{ClusterId: 7, Epoch: 3, Session: 10, Quorum: voters, Probe: m.Probe,
					Body: &placementpb.FromSequencer_Query{Query: &placementpb.QueryAnswer{Id: m.GetQuery().Id}}})
			}
			query("by a round")
			answer()
			query("unanswered")
			query("by witnesses")
			answer()
			link.say(3, 10, &placementpb.Wake{RangeId: 1})
			for _, m := range tc.then {
				c.Deliver(m)
			}
			want := events{"by a round"}
			if tc.accepted {
				want = append(want, "by witnesses", "range")
			}
			if !slices.Equal(got, want) || !slices.Equal(link.probed, []uint64{2, 3, 4, 2, 3, 4}) {
				t.Errorf("handled %q, want %q; probed %v", got, want, link.probed)
			}
		})
	}
}
