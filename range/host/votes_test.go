package host

import (
	"encoding/binary"
	"slices"
	"testing"

	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/range/replica"
)

// said are the Raft messages that a node has sent.
type said []*raftpb.Message

func (s *said) Send(_ uint64, msgs []*raftpb.Message) { *s = append(*s, msgs...) }
func (s *said) Flush()                                {}

// votes reports whether a replica gives its vote to a candidate with a long log.
func (r *receiver) votes(group, voter, candidate, term uint64) bool {
	r.said = nil
	r.Receive(group, voter, &raftpb.Message{Type: raftpb.MsgVote.Enum(), From: &candidate, To: &voter, Term: &term,
		LogTerm: &term, Index: new(uint64(100))})
	r.run()
	return slices.ContainsFunc(r.said, func(m *raftpb.Message) bool { return m.GetType() == raftpb.MsgVoteResp && !m.GetReject() })
}

// postSplit brings range 1 a committed entry that gives the keys from "m" on to range 2.
func (r *receiver) postSplit() {
	left, right := descriptor(1, "", "m"), descriptor(2, "m", "")
	left.Epoch = 2
	split, err := proto.Marshal(&placementpb.DecidedSplit{Key: right.Start, Left: left, Right: right})
	must(r.t, err)
	// Format 1, term 2, epoch 1, proposal 1; a split, at revision 5 and meta index 1.
	data := append(binary.BigEndian.AppendUint32([]byte{1, 2, 1, 1, 4, 5, 1}, uint32(len(split))), split...)
	one, two := new(uint64(1)), new(uint64(2))
	r.Receive(1, 2, &raftpb.Message{Type: raftpb.MsgApp.Enum(), From: one, To: two, Term: two, Index: one, LogTerm: one, Commit: two,
		Entries: []*raftpb.Entry{{Index: two, Term: two, Data: data}}})
}

func TestSplitKeepsTheVoteOfABlankReplica(t *testing.T) {
	r := newReceiver(t, descriptor(1, "", ""))
	if !r.votes(2, 2, 3, 7) || !r.roster.has(2) || r.Readers.Descriptor(2) != nil {
		t.Fatal("no blank replica has voted")
	}
	r.postSplit()
	r.run()
	for _, r := range []*receiver{r, r.crash()} {
		var status replica.Status
		r.Store.Post(2, &replica.AskStatus{Done: func(s replica.Status, _ error) { status = s }})
		r.run()
		if status.Descriptor == nil || status.Raft.Term != 7 {
			t.Fatalf("after the split: %+v", status)
		}
		if r.votes(2, 2, 1, 7) {
			t.Error("it votes twice in a term")
		}
		if !r.votes(2, 2, 3, 7) {
			t.Error("it does not repeat its vote")
		}
	}
}

func TestMessageForAnotherReplicaIsNotStepped(t *testing.T) {
	r := newReceiver(t, descriptor(1, "", "m"))
	for _, group := range []uint64{1, 2} { // range 2 is blank
		if !r.votes(group, 2, 3, 7) || r.votes(group, 4, 3, 9) || !r.votes(group, 2, 3, 8) {
			t.Errorf("range %d: it said %v", group, r.said)
		}
	}
}
