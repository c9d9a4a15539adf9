package remote

import (
	"context"
	"io"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/proto/placementpb"
)

// spokenStream is a stream on which a node has said all there is. Before each message the
// service does what the last one made it want.
type spokenStream struct {
	grpc.ServerStream
	ctx  context.Context
	n    *clusterNode
	said []*placementpb.ConverseRequest
	err  error
}

func (s *spokenStream) Context() context.Context                 { return s.ctx }
func (s *spokenStream) Send(*placementpb.ConverseResponse) error { return nil }

func (s *spokenStream) Recv() (*placementpb.ConverseRequest, error) {
	for s.err == nil && len(s.n.wake) > 0 {
		<-s.n.wake
		s.err = s.n.turn()
	}
	if s.err != nil || len(s.said) == 0 {
		return nil, io.EOF
	}
	next := s.said[0]
	s.said = s.said[1:]
	return next, nil
}

// words are messages that nodes say, of each kind.
func words() []*placementpb.ToSequencer {
	owner := &placementpb.TxnID{NodeId: 2, Session: 1, Number: 1}
	span := &placementpb.Participant{RangeId: 1, Epoch: 1, Term: 1, Effects: []byte("x")}
	return []*placementpb.ToSequencer{
		{Body: &placementpb.ToSequencer_Grant{Grant: &placementpb.GrantRequest{RangeId: 1, Epoch: 1, Term: 1, Seq: 1, Count: 3,
			Leases: []int64{7}, LeaseWrites: []uint32{1}, Frees: []uint32{2}}}},
		{Body: &placementpb.ToSequencer_Query{Query: &placementpb.Query{Id: 1, Ranges: []*placementpb.RangeEpoch{{RangeId: 1, Epoch: 1}}}}},
		{Body: &placementpb.ToSequencer_TxnCommit{TxnCommit: &placementpb.TxnCommit{Owner: owner, Participants: []*placementpb.Participant{span}}}},
		{Body: &placementpb.ToSequencer_TxnAbort{TxnAbort: &placementpb.TxnAbort{Owner: owner, RangeId: 1}}},
		{Body: &placementpb.ToSequencer_Report{Report: &placementpb.Report{RangeId: 1, MetaIndex: 5}}},
		{Body: &placementpb.ToSequencer_Deactivate{Deactivate: &placementpb.Deactivate{RangeId: 1, Term: 1, Resolved: 1}}},
		{Body: &placementpb.ToSequencer_Split{Split: &placementpb.SplitRequest{Id: 2, Key: []byte("c")}}},
		{Body: &placementpb.ToSequencer_Compact{Compact: &placementpb.CompactRequest{Id: 3, Revision: 1}}},
		{Body: &placementpb.ToSequencer_Auth{Auth: &placementpb.AuthRequest{Id: 4, Change: &placementpb.AuthChange{
			Change: &placementpb.AuthChange_AddUser{AddUser: &placementpb.AuthAddUser{Name: "u", Hash: "eA=="}}}}}},
		{Body: &placementpb.ToSequencer_Alarm{Alarm: &placementpb.AlarmRequest{Id: 5, Action: placementpb.AlarmAction_ALARM_ACTION_RAISE,
			Alarm: &placementpb.Alarm{Kind: 1, MemberId: 2}}}},
		{Body: &placementpb.ToSequencer_LeaseGrant{LeaseGrant: &placementpb.LeaseGrant{Id: 6, Lease: 7, Ttl: 10}}},
		{Body: &placementpb.ToSequencer_LeaseKeepAlive{LeaseKeepAlive: &placementpb.LeaseKeepAlive{Id: 7, Lease: 7}}},
		{Body: &placementpb.ToSequencer_LeaseQuery{LeaseQuery: &placementpb.LeaseQuery{Id: 8, Lease: 7}}},
		{Body: &placementpb.ToSequencer_LeaseList{LeaseList: &placementpb.LeaseList{Id: 9}}},
		{Body: &placementpb.ToSequencer_LeaseClose{LeaseClose: &placementpb.LeaseClose{Id: 10, Leases: []int64{7, 8}, Owner: owner}}},
		{Body: &placementpb.ToSequencer_LeaseOpen{LeaseOpen: &placementpb.LeaseOpen{Leases: []int64{7}, Owner: owner}}},
	}
}

// FuzzConverse: whatever a node says, the sequencer's node does not fail, and nothing gets
// into the log of the meta group that its state refuses: that would stop all of its nodes.
// data has messages, each behind a byte with its length. Unless raw is set they are made
// messages of the node and its session, so that they are judged.
func FuzzConverse(f *testing.F) {
	appendTo := func(data []byte, m proto.Message) []byte {
		b := encoded(f, m)
		return append(append(data, byte(len(b))), b...)
	}
	var all []byte
	for _, m := range words() {
		f.Add(appendTo(nil, m), false)
		all = appendTo(all, m)
	}
	f.Add(all, false)
	f.Add([]byte{3, 0xff, 0xff, 0xff}, true)
	f.Add(appendTo(nil, said(2)), true)
	f.Fuzz(func(t *testing.T, data []byte, raw bool) {
		n := newCluster(t, 1, 1, 0).nodes[0]
		n.c.elect(n)
		own := func(m *placementpb.ToSequencer) *placementpb.ConverseRequest {
			m.ClusterId, m.NodeId, m.Session = testCluster, 2, 1
			return &placementpb.ConverseRequest{Messages: [][]byte{encoded(t, m)}}
		}
		s := &spokenStream{ctx: t.Context(), n: n, said: []*placementpb.ConverseRequest{
			{Version: conversationVersion, ClusterId: testCluster, NodeId: 2, To: 1},
			own(&placementpb.ToSequencer{Body: &placementpb.ToSequencer_Subscribe{Subscribe: &placementpb.Subscribe{RevokesLeases: true, MaxVersion: uint32(placementpb.MaxVersion)}}}),
			own(&placementpb.ToSequencer{Body: &placementpb.ToSequencer_Register{Register: &placementpb.Register{RangeId: 1, Epoch: 1, Term: 1}}}),
		}}
		for len(data) > 0 {
			size := min(int(data[0]), len(data)-1)
			b := data[1 : 1+size]
			data = data[1+size:]
			m := &placementpb.ToSequencer{}
			if raw {
				s.said = append(s.said, &placementpb.ConverseRequest{Messages: [][]byte{b}})
			} else if proto.Unmarshal(b, m) == nil {
				s.said = append(s.said, own(m))
			}
		}
		// How it ends depends on what was said.
		_ = n.server.Converse(s)
		if s.err != nil {
			t.Fatal(s.err)
		}
	})
}
