package host

import (
	"bytes"
	"errors"
	"fmt"
	"testing"

	"github.com/cockroachdb/pebble/v2"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/range/raftlog"
	"github.com/hawser-kv/hawser/range/snapshot"
)

// withLearner adds replica 4, on node 4.
func withLearner(d *rangepb.RangeDescriptor, reason rangepb.MoveReason) *rangepb.RangeDescriptor {
	d.Replicas = append(d.Replicas, &rangepb.Replica{NodeId: 4, ReplicaId: 4, Learner: true, Reason: reason})
	return d
}

// sendTo begins a snapshot of range 1 for a replica.
func (r *receiver) sendTo(replicaID uint64) *OutgoingSnapshot {
	r.t.Helper()
	md, err := raftlog.ReadMetadata(r.engine.DB, 1)
	must(r.t, err)
	r.Snapshots.Send(1, &raftpb.Message{Type: raftpb.MsgSnap.Enum(), From: new(uint64(2)), To: &replicaID, Term: new(uint64(1)),
		Snapshot: &raftpb.Snapshot{Metadata: md}})
	return r.sent[len(r.sent)-1]
}

func TestRefusalForAnotherRangeIsNoEvidenceAgainstALearner(t *testing.T) {
	whole, right := descriptor(1, "", ""), rangeAt(2, 2, "m", "")
	receiving := newReceiver(t)
	in, err := receiving.Snapshots.Take()
	must(t, err)
	defer in.Abort()
	must(t, in.Take(stream(t, whole, "k")[0]))
	for name, c := range map[string]struct {
		refusal error
		stuck   bool
	}{
		"the stream from before a split":  {receiving.offer(right), false},
		"the replica from before a split": {newReceiver(t, whole).takeAll(stream(t, right, "x")), false},
		"the space of another stream":     {errRoomClaimed, false},
		"its own stream, which has hung":  {receiving.offer(whole), true},
	} {
		if !errors.Is(c.refusal, snapshot.ErrOverlap) && !errors.Is(c.refusal, errRoomClaimed) {
			t.Fatalf("%s: the receiver answers %v", name, c.refusal)
		}
		s := newSnapshots(&Host{}, nil)
		fail := func(err error) (stuck bool) {
			s.endedLocked(&OutgoingSnapshot{Group: 2, Replica: 4}, errors.New(err.Error()))
			s.review(s.recipients()[0], true, false)
			found, _ := s.Findings()
			return len(found) > 0
		}
		for range 10 * patientReviews {
			fail(c.refusal)
		}
		if last, afterOneFault := fail(c.refusal), fail(errors.New("connection reset")); last != c.stuck || afterOneFault != c.stuck {
			t.Errorf("%s: stuck: %t, and after one other failure: %t", name, last, afterOneFault)
		}
	}
}

func TestSplitEndsTheCopyForALearner(t *testing.T) {
	const voter, learner, moved = 3, 4, rangepb.MoveReason_MOVE_REASON_BYTES
	r := newReceiver(t, withLearner(descriptor(1, "", ""), moved))
	toVoter, toLearner := r.sendTo(voter), r.sendTo(learner)
	for _, o := range []*OutgoingSnapshot{toVoter, toLearner} {
		_, _, err := o.Next(nil)
		must(t, err)
	}
	left := withLearner(rangeAt(2, 1, "", "m"), moved)
	r.appendSplit(1, 2, left, withLearner(rangeAt(2, 2, "m", ""), moved))
	r.wantHeld(left, false)

	_, _, err := toLearner.Next(nil)
	if toLearner.Done(err); !errors.Is(err, errOutdated) || r.Snapshots.mu.deliveries[recipient{1, learner}].failures > 0 {
		t.Errorf("the copy from before the split goes on, or counts as a failure: %v", err)
	}
	for _, o := range []*OutgoingSnapshot{toVoter, r.sendTo(learner)} {
		for last := false; !last; {
			_, last, err = o.Next(nil)
			must(t, err)
		}
		o.Done(nil)
	}
}

func TestProgressGrowsToTheSizeOfTheRange(t *testing.T) {
	r := newReceiver(t, descriptor(1, "", ""))
	var effects []mvcc.Effect
	for i := range 100 { // Every other value is large enough to be compressed.
		value := bytes.Repeat([]byte("v"), 10+i%2*4*mvcc.MinCompressedBytes)
		effects = append(effects, mvcc.Effect{Key: fmt.Appendf(nil, "k%03d", i), Value: value, Version: 1})
	}
	mvcc.Compress(effects)
	b := r.engine.DB.NewBatch()
	must(t, r.cfg.MVCC.Apply(b, 2, effects))
	must(t, b.Commit(pebble.Sync))
	var size uint64
	must(t, r.cfg.MVCC.ScanFootprints(nil, nil, func(_ []byte, f mvcc.Footprint) bool { size += uint64(f.Bytes); return true }))

	o, queued := r.sendTo(3), r.sendTo(1)
	o.ChunkBytes = 1 << 10
	var sent uint64
	steps := 0
	for last := false; !last; {
		var err error
		_, last, err = o.Next(nil)
		must(t, err)
		for _, p := range r.Snapshots.Progress() {
			if p.RangeId != 1 || p.ReplicaId != 3 || p.SentBytes < sent {
				t.Fatalf("after %d bytes: %v", sent, p)
			}
			sent, steps = p.SentBytes, steps+1
		}
	}
	if streamed := uint64(o.sent.Load()); sent != size || steps < 10 || streamed > size/2 {
		t.Errorf("%d of %d bytes were reported in %d steps, for a stream of %d", sent, size, steps, streamed)
	}
	o.Done(nil)
	if left := r.Snapshots.Progress(); len(left) > 0 {
		t.Errorf("after the end: %v", left)
	}
	queued.Done(nil)
}

func TestOnlyACopyThatARangeDoesNotNeedIsAMove(t *testing.T) {
	members := func(replicas uint32, rules ...*placementpb.Rule) *placementpb.NodeList {
		return &placementpb.NodeList{Header: &placementpb.MembershipHeader{
			Replicas: replicas, Settings: &placementpb.Settings{Rules: &placementpb.Rules{Rules: rules}},
		}}
	}
	rule := func(replicas uint32) *placementpb.Rule {
		return &placementpb.Rule{Prefix: []byte("e"), Replicas: replicas}
	}
	for name, c := range map[string]struct {
		reason  rangepb.MoveReason
		to      uint64
		members *placementpb.NodeList
		move    bool
	}{
		"balancing":                  {rangepb.MoveReason_MOVE_REASON_BYTES, 4, members(3), true},
		"a voter that returns":       {rangepb.MoveReason_MOVE_REASON_BYTES, 3, members(3), false},
		"a node is down":             {rangepb.MoveReason_MOVE_REASON_NODE_DOWN, 4, members(3), false},
		"a replica is corrupt":       {rangepb.MoveReason_MOVE_REASON_CORRUPT, 4, members(3), false},
		"the cluster's target":       {rangepb.MoveReason_MOVE_REASON_REPLICA_TARGET, 4, members(5), false},
		"the target of a rule":       {rangepb.MoveReason_MOVE_REASON_RULE, 4, members(3, rule(5)), false},
		"a rule with a lower target": {rangepb.MoveReason_MOVE_REASON_RULE, 4, members(5, rule(3)), true},
	} {
		r := newReceiver(t, withLearner(descriptor(1, "e", "f"), c.reason))
		if got := r.sendTo(c.to).IsMove(c.members); got != c.move {
			t.Errorf("%s: a move: %t", name, got)
		}
	}
}
