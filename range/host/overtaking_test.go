package host

import (
	"encoding/binary"
	"errors"
	"testing"

	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/range/replica"
	"github.com/hawser-kv/hawser/range/snapshot"
)

func rangeAt(epoch, id uint64, start, end string) *rangepb.RangeDescriptor {
	d := descriptor(id, start, end)
	d.Epoch = epoch
	return d
}

// withStale returns a node whose directory is as old as its one replica.
func withStale(t *testing.T, whole *rangepb.RangeDescriptor) *cluster {
	c := connect(newReceiver(t, whole))
	c.cut(whole)
	return c
}

// urgently gives the node a whole urgent snapshot, and returns its result.
func (c *cluster) urgently(chunks [][]byte) error {
	c.t.Helper()
	in, err := c.Snapshots.Take()
	must(c.t, err)
	in.Expedite()
	for _, chunk := range chunks {
		if err := in.Take(chunk); err != nil {
			in.Abort()
			c.pass(1)
			return err
		}
	}
	err = errors.New("the snapshot has not ended")
	in.Received(func(result error) { err = result })
	c.pass(10)
	return err
}

// appendSplit appends a split at revision 10 to the log of range 1, after the entry at index.
func (r *receiver) appendSplit(index, commit uint64, left, right *rangepb.RangeDescriptor) {
	body, err := proto.Marshal(&placementpb.DecidedSplit{Key: right.Start, Left: left, Right: right})
	must(r.t, err)
	// Format 1, term 2, the old epoch, proposal 2; a split, at revision 10 and meta index 2.
	data := append(binary.BigEndian.AppendUint32([]byte{1, 2, byte(left.Epoch - 1), 2, 4, 10, 2}, uint32(len(body))), body...)
	two := new(uint64(2))
	r.Receive(1, 2, &raftpb.Message{Type: raftpb.MsgApp.Enum(), From: new(uint64(1)), To: two, Term: two, Index: &index, LogTerm: new(min(index, 2)),
		Commit: &commit, Entries: []*raftpb.Entry{{Index: new(index + 1), Term: two, Data: data}}})
	r.run()
}

func (r *receiver) wantHeld(want *rangepb.RangeDescriptor, clipped bool) {
	r.t.Helper()
	saved, err := replica.Load(r.engine.DB, want.RangeId)
	if err != nil || saved.Clipped != clipped || !proto.Equal(saved.Descriptor, want) || !proto.Equal(r.Readers.Known(want.RangeId), want) || r.Damaged.Has(want.RangeId) {
		r.t.Fatalf("the replica is %+v (%v), corrupt: %t; want %v, clipped: %t", saved, err, r.Damaged.Has(want.RangeId), want, clipped)
	}
}

func TestClippedReplicaKeepsItsVote(t *testing.T) {
	whole, right := descriptor(1, "", ""), rangeAt(2, 2, "m", "")
	c := withStale(t, whole)
	if !c.votes(1, 2, 3, 7) {
		t.Fatal("it does not vote")
	}
	must(t, c.urgently(stream(t, right, "x")))
	for _, r := range []*receiver{c.receiver, c.crash()} {
		r.wantHeld(descriptor(1, "", "m"), true)
		if got := r.value(right, "x"); got != "v" {
			t.Errorf("the right half reads %q", got)
		}
		if r.Readers.Check(rangepb.Piece{RangeID: 1, Epoch: 1, Start: []byte("x")}) == nil {
			t.Error("the left replica serves keys that it has given up")
		}
		if r.votes(1, 2, 1, 7) || !r.votes(1, 2, 1, 8) {
			t.Error("it votes twice in a term, or not in the next")
		}
	}
}

func TestNothingIsClippedWithoutNeed(t *testing.T) {
	whole := rangeAt(3, 1, "", "")
	later := stream(t, rangeAt(4, 2, "m", ""), "x")
	c := withStale(t, whole)
	if err := c.urgently(stream(t, rangeAt(2, 2, "m", ""), "x")); !errors.Is(err, snapshot.ErrOverlap) {
		t.Errorf("a snapshot from before a merge: %v", err)
	}
	if err := c.takeAll(later); !errors.Is(err, snapshot.ErrOverlap) {
		t.Errorf("a snapshot that can wait: %v", err)
	}
	if err := c.urgently(later[:len(later)-1]); !errors.Is(err, snapshot.ErrStream) {
		t.Errorf("a part of a snapshot: %v", err)
	}
	c.wantHeld(whole, false)
}

// The left range's leader has not applied the split either. Its snapshot arrives clipped, and is passed on so.
func TestSnapshotFromBeforeTheSplitIsClipped(t *testing.T) {
	whole, left, right := descriptor(1, "", ""), rangeAt(2, 1, "", "m"), rangeAt(2, 2, "m", "")
	for key, want := range map[string]int64{"a": 2, "n": 1} {
		c := withStale(t, whole)
		must(t, c.urgently(stream(t, right, "x")))
		must(t, c.urgently(stream(t, whole, key)))
		c.wantHeld(descriptor(1, "", "m"), true)

		source, err := snapshot.NewSource(c.engine.DB, 1, &raftpb.Message{Type: raftpb.MsgSnap.Enum(), From: new(uint64(1)), To: new(uint64(2)), Term: new(uint64(2))})
		must(t, err)
		var chunks [][]byte
		for last := false; !last; {
			var chunk []byte
			chunk, last, err = source.Next(nil)
			must(t, err)
			chunks = append(chunks, chunk)
		}
		must(t, source.Close())
		other := withStale(t, whole)
		must(t, other.urgently(chunks))
		for _, c := range []*cluster{c, other} {
			c.appendSplit(2, 3, left, right)
			c.wantHeld(left, false)
		}
		other.wantReplicas(1)
		c.wantNoRows(mvcc.VersionSpan([]byte("m"), []byte("x")))
		if n, err := c.cfg.MVCC.Latest().Count(nil, nil); n != want || err != nil || c.value(right, "x") != "v" {
			t.Errorf("%d keys are counted (%v), and the right half reads %q", n, err, c.value(right, "x"))
		}
	}
}

// The node has missed a merge at "m", and then a split.
func TestOvertakingAMissedMerge(t *testing.T) {
	for _, at := range []string{"f", "m", "t"} {
		for _, bySnapshot := range []bool{false, true} {
			r, first, second := mergeReceiver(t)
			c, left, right := connect(r), rangeAt(3, 1, "", at), rangeAt(3, 3, at, "")
			c.cut(left, right)
			must(t, c.urgently(stream(t, right, "y")))
			if !bySnapshot {
				c.postMerge(first, second, 5)
			} else if merged := stream(t, rangeAt(2, 1, "", ""), "a"); c.urgently(merged) != nil { // it stops the second replica
				must(t, c.urgently(merged))
			}
			c.pass(2)
			c.wantHeld(rangeAt(2, 1, "", at), true)
			c.appendSplit(2, 3, left, right)
			for _, r := range []*receiver{r, r.crash()} {
				r.wantHeld(left, false)
				if x, y := r.value(right, "x"), r.value(right, "y"); x != "" || y != "v" {
					t.Errorf("split at %q: the right half reads %q and %q", at, x, y)
				}
			}
			c.wantReplicas(1, 3)
		}
	}
}

// A majority that includes this node may have committed the split at "t", and every write before it.
func TestLastCopyOfAcknowledgedWritesIsKept(t *testing.T) {
	whole, middle, last := descriptor(1, "", ""), rangeAt(3, 3, "m", "t"), rangeAt(2, 2, "t", "")
	chunks := stream(t, middle, "n")
	for _, acknowledged := range []bool{false, true} {
		c := withStale(t, whole)
		c.cut(rangeAt(3, 1, "", "m"), middle, last)
		if acknowledged {
			c.appendSplit(1, 1, rangeAt(2, 1, "", "t"), last)
		}
		overtakes := func() bool {
			for range 20 {
				if c.urgently(chunks) == nil {
					return true
				}
			}
			return false
		}
		if overtakes() == acknowledged {
			t.Fatalf("with the split in the log: %t; the replica is %v", acknowledged, c.Readers.Known(1))
		}
		if c.withData = []uint64{1}; !overtakes() {
			t.Error("the snapshot waits although another voter has the last range")
		}
	}
}

func TestOvertakingEndsATransferFromBeforeTheSplit(t *testing.T) {
	whole, right := descriptor(1, "", ""), rangeAt(2, 2, "m", "")
	c := withStale(t, whole)
	slow, err := c.Snapshots.Take()
	must(t, err)
	slow.Superseded = func() { c.background = append(c.background, slow.Abort) }
	must(t, slow.Take(stream(t, whole, "a")[0]))
	must(t, c.urgently(stream(t, right, "x")))
	c.wantHeld(right, false)
}

// expedited gives the node a whole urgent snapshot, and lets it do no work.
func (c *cluster) expedited(chunks [][]byte) *ending {
	in, err := c.Snapshots.Take()
	must(c.t, err)
	in.Expedite()
	for _, chunk := range chunks {
		must(c.t, in.Take(chunk))
	}
	end := &ending{}
	in.Received(func(err error) { end.calls, end.err = end.calls+1, err })
	return end
}

// The snapshot has keys of both sides of a missed merge at "m". The node crashes after each step, and
// replays its log. No split is at "m", so a clip there would never end.
func TestInterruptedOvertakingLeavesNoClipBehind(t *testing.T) {
	r, first, second := mergeReceiver(t)
	c, left, right := connect(r), rangeAt(3, 1, "", "f"), rangeAt(3, 3, "f", "")
	c.cut(left, right)
	chunks := stream(t, right, "y")
	for end, step := c.expedited(chunks), 0; end.calls == 0; step++ {
		if step == 10 {
			t.Fatal("the snapshot does not end")
		}
		after := connect(c.crash())
		after.cut(left, right)
		after.postMerge(first, second, 5)
		after.pass(2)
		after.appendSplit(2, 3, left, right)
		if after.Readers.Known(3) == nil {
			must(t, after.urgently(chunks))
		}
		after.wantHeld(left, false)
		after.wantHeld(right, false)
		after.wantReplicas(1, 3)
		c.run()
		c.behind()
	}
}

// The erasure could excise what the merged snapshot installs, although the clip has parted the two sides.
func TestMergedSnapshotIsNotInstalledDuringAnEviction(t *testing.T) {
	r, _, _ := mergeReceiver(t)
	c, right := connect(r), rangeAt(3, 3, "f", "")
	c.cut(rangeAt(3, 1, "", "f"), right)
	c.merges.Stop(1, 2)
	c.run()
	merged, err := c.Snapshots.Take()
	must(t, err)
	for _, chunk := range stream(t, rangeAt(2, 1, "", ""), "a") {
		must(t, merged.Take(chunk))
	}
	c.expedited(stream(t, right, "y"))
	for range 2 { // range 1 is clipped, and range 2 is stopped
		c.run()
		c.behind()
	}
	merged.Received(func(result error) { err = result })
	if c.pass(10); !errors.Is(err, errReplacing) {
		t.Errorf("the merged snapshot ends with %v", err)
	}
	c.wantHeld(right, false)
}
