package host

import (
	"slices"
	"testing"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/hawser-kv/hawser/range/raftlog"
)

// With one member down, a new range needs the vote of a follower that may be applying the split
// at that moment. A lost request would leave the range without a leader for an election timeout.
func TestRequestThatMeetsTheSplitIsAnswered(t *testing.T) {
	for request, answer := range map[raftpb.MessageType]raftpb.MessageType{
		raftpb.MsgPreVote: raftpb.MsgPreVoteResp, raftpb.MsgVote: raftpb.MsgVoteResp, raftpb.MsgApp: raftpb.MsgAppResp,
	} {
		for rounds := range 2 {
			r, right := newReceiver(t, descriptor(1, "", "m")), descriptor(2, "m", "")
			message := func(typ raftpb.MessageType) *raftpb.Message {
				return &raftpb.Message{Type: typ.Enum(), From: new(uint64(1)), To: new(uint64(2)), Term: new(uint64(2)),
					Index: new(uint64(raftlog.InitialIndex)), LogTerm: new(uint64(raftlog.InitialTerm))}
			}
			r.Receive(2, 2, message(raftpb.MsgPreVote))
			r.run()
			r.said = nil
			r.Receive(2, 2, message(request))
			for range rounds { // the answer is staged, and not yet durable
				_, err := r.Store.RunRound(0)
				must(t, err)
			}
			begin(t, r.engine.DB, 2, right, 1)
			r.began(right)
			r.run()
			if !slices.ContainsFunc(r.said, func(m *raftpb.Message) bool { return m.GetType() == answer && !m.GetReject() }) {
				t.Errorf("%s, %d rounds before the split: the replica sent %v", request, rounds, r.said)
			}
		}
	}
}

// A leader that was elected after the split names a later index in its first append. It would answer a rejection with a snapshot.
func TestBlankWaitsForItsSplitWhileTheLeftRangeAdvances(t *testing.T) {
	c := connect(newReceiver(t, rangeAt(1, 1, "", "")))
	c.cut(rangeAt(3, 1, "", "m"), rangeAt(3, 2, "m", "t"), rangeAt(2, 3, "t", ""))
	rejectsWithin := func(ticks int) bool {
		c.said = nil
		for range ticks {
			two := new(uint64(2))
			c.Receive(2, 2, &raftpb.Message{Type: raftpb.MsgHeartbeat.Enum(), From: new(uint64(1)), To: two, Term: new(uint64(3))})
			c.Receive(2, 2, &raftpb.Message{Type: raftpb.MsgApp.Enum(), From: new(uint64(1)), To: two, Term: new(uint64(3)), Index: new(uint64(9)), LogTerm: two})
			c.Store.Tick()
			c.run()
		}
		return slices.ContainsFunc(c.said, func(m *raftpb.Message) bool { return m.GetType() == raftpb.MsgAppResp && m.GetReject() })
	}
	if rejectsWithin(15) || !slices.Contains(c.nudged, 1) {
		t.Fatalf("it has sent %v, and nudged %v", c.said, c.nudged)
	}
	c.appendSplit(1, 2, rangeAt(2, 1, "", "t"), rangeAt(2, 3, "t", ""))
	if rejectsWithin(15) {
		t.Error("it has given up although the left range has advanced")
	}
	if !rejectsWithin(15) {
		t.Error("it still waits for a left range that stands still")
	}
}

// The left range has skipped the split by a snapshot. Writes to a range that needs this vote would wait in vain.
func TestBlankAsksForASnapshotAtOnceIfNoReplicaHasItsKeys(t *testing.T) {
	c := connect(newReceiver(t, rangeAt(2, 1, "", "m")))
	c.cut(rangeAt(2, 1, "", "m"), rangeAt(2, 2, "m", ""))
	c.Receive(2, 2, &raftpb.Message{
		Type: raftpb.MsgApp.Enum(), From: new(uint64(1)), To: new(uint64(2)), Term: new(uint64(2)),
		Index: new(uint64(raftlog.InitialIndex)), LogTerm: new(uint64(raftlog.InitialTerm)),
	})
	c.run()
	if !slices.ContainsFunc(c.said, (*raftpb.Message).GetReject) {
		t.Errorf("it has sent %v", c.said)
	}
}
