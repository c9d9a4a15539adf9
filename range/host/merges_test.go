package host

import (
	"encoding/binary"
	"errors"
	"slices"
	"testing"

	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/internal/durable"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/range/replica"
	"github.com/hawser-kv/hawser/range/snapshot"
)

// mergeReceiver returns a node with range 1 up to "m", and range 2 with the key "x" at revision 5.
func mergeReceiver(t *testing.T) (r *receiver, left, right *rangepb.RangeDescriptor) {
	left, right = descriptor(1, "", "m"), descriptor(2, "m", "")
	r = newReceiver(t, left, right)
	must(t, r.await(r.receive(stream(t, right, "x"))))
	return r, left, right
}

// postMerge brings range 1 a committed merge at revision 9.
func (r *receiver) postMerge(left, right *rangepb.RangeDescriptor, mark int64) *rangepb.RangeDescriptor {
	m := &placementpb.Merge{Merged: placementpb.MergedDescriptor(left, right), Right: right, RightMark: mark, Revision: 9}
	body, err := proto.Marshal(m)
	must(r.t, err)
	// Format 1, term 2, epoch 1, proposal 1; a merge, at revision 9 and meta index 1.
	data := append(binary.BigEndian.AppendUint32([]byte{1, 2, 1, 1, 5, 9, 1}, uint32(len(body))), body...)
	one, two := new(uint64(1)), new(uint64(2))
	r.Receive(1, 2, &raftpb.Message{Type: raftpb.MsgApp.Enum(), From: one, To: two, Term: two, Index: one, LogTerm: one, Commit: two,
		Entries: []*raftpb.Entry{{Index: two, Term: two, Data: data}}})
	return m.Merged
}

// wantMergedAway checks that only a tombstone is left of a range, and that nothing revives it.
func (r *receiver) wantMergedAway(d *rangepb.RangeDescriptor) {
	r.t.Helper()
	if r.votes(d.RangeId, 2, 3, 20) || r.votes(d.RangeId, 9, 3, 20) || r.roster.has(d.RangeId) {
		r.t.Error("a message brings the range back")
	}
	if r.takeAll(stream(r.t, d, string(d.Start))) == nil {
		r.t.Error("a snapshot brings the range back")
	}
	var awaited error
	r.Readers.Await(d.RangeId, 1, 5, func(err error) { awaited = err })
	if _, owns := r.Readers.Spans()[d.RangeId]; owns || !errors.Is(awaited, replica.ErrRemoved) {
		r.t.Errorf("it has its span: %v; a read gets %v", owns, awaited)
	}
	r.wantNoRows(durable.GroupKey(d.RangeId, 0), durable.GroupKey(d.RangeId+1, 0))
}

// takeAll returns the first error of a snapshot's chunks.
func (r *receiver) takeAll(chunks [][]byte) error {
	in, err := r.Snapshots.Take()
	must(r.t, err)
	defer in.Abort()
	for _, c := range chunks {
		if err := in.Take(c); err != nil {
			return err
		}
	}
	return nil
}

func TestMergeReplacesTheRightReplicaAndKeepsItsData(t *testing.T) {
	r, left, right := mergeReceiver(t)
	var waited error
	r.Readers.Await(2, 1, 7, func(err error) { waited = err })
	r.applied = nil
	merged := r.postMerge(left, right, 5)
	r.run()
	if !errors.Is(waited, replica.ErrRemoved) {
		t.Errorf("a read that waited gets %v", waited)
	}
	// A chunk of the whole span would claim that "x" had no event at revision 5.
	want := []rangepb.FeedChunk{{RangeID: 1, Span: left.Span(), After: 1, UpTo: 9}, {RangeID: 1, Span: right.Span(), After: 5, UpTo: 9, Merged: true}}
	if !slices.EqualFunc(r.applied, want, func(a, b rangepb.FeedChunk) bool {
		return a.Span.String() == b.Span.String() && a.After == b.After && a.UpTo == b.UpTo && a.Merged == b.Merged
	}) {
		t.Errorf("chunks %v, want %v", r.applied, want)
	}
	for _, r := range []*receiver{r, r.crash()} {
		if got := r.value(merged, "x"); got != "v" {
			t.Errorf("the merged range reads %q", got)
		}
		r.wantMergedAway(right)
	}
}

func TestMergeWaitsForASnapshotOfTheRightRange(t *testing.T) {
	r, left, right := mergeReceiver(t)
	in, err := r.Snapshots.Take()
	must(t, err)
	must(t, in.Take(stream(t, right, "x")[0]))
	r.postMerge(left, right, 5)
	r.run()
	if r.Readers.Descriptor(1).Epoch != 1 {
		t.Fatal("the merge is applied while the right range's rows may be replaced")
	}
	crashed := r.crash()
	in.Abort()
	if err := r.offer(right); !errors.Is(err, replica.ErrRemoved) {
		t.Errorf("a later snapshot: %v", err)
	}
	r.Store.Tick()
	crashed.postMerge(left, right, 5)
	for _, r := range []*receiver{r, crashed} {
		r.run()
		r.wantMergedAway(right)
	}
}

func TestMergeOverMissingDataStopsTheReplica(t *testing.T) {
	r, left, right := mergeReceiver(t)
	r.postMerge(left, right, 6)
	if r.run(); !r.Damaged.Has(1) || r.Readers.Descriptor(1).Epoch != 1 {
		t.Errorf("the replica goes on with %v", r.Readers.Descriptor(1))
	}
}

func TestWiderSnapshotReplacesBothReplicas(t *testing.T) {
	// The range may have been split again, inside the former right range.
	for _, end := range []string{"", "t"} {
		r, _, right := mergeReceiver(t)
		wide := descriptor(1, "", end)
		if err := r.takeAll(stream(t, wide, "n")); !errors.As(err, new(*snapshot.HeldError)) {
			t.Fatalf("a snapshot from before the split: %v", err)
		}
		if !r.votes(2, 2, 3, 7) {
			t.Fatal("it has stopped the right replica")
		}
		wide.Epoch = 3
		if err := r.takeAll(stream(t, wide, "n")); !errors.Is(err, snapshot.ErrOverlap) {
			t.Fatalf("while the right replica runs: %v", err)
		}
		r.run()
		must(t, r.await(r.receive(stream(t, wide, "n"))))
		for _, r := range []*receiver{r, r.crash()} {
			if got := r.value(wide, "n"); got != "v" {
				t.Errorf("the merged range reads %q", got)
			}
			r.wantMergedAway(right)
			r.wantNoRows(mvcc.VersionSpan([]byte("t"), nil))
			if n, err := r.cfg.MVCC.Latest().Count(nil, nil); n != 1 || err != nil {
				t.Errorf("%d keys are counted: %v", n, err)
			}
		}
	}
}

// A node that once had the right range can receive the merged one.
func TestTombstoneRefusesOnlySnapshotsFromBeforeItsRange(t *testing.T) {
	right := descriptor(2, "m", "")
	right.Epoch = 2
	r := newReceiver(t, right)
	must(t, r.await(r.remove(right, 2)))
	whole := descriptor(1, "", "")
	if err := r.takeAll(stream(t, whole, "n")); !errors.Is(err, replica.ErrRemoved) {
		t.Errorf("a snapshot from before the split: %v", err)
	}
	whole.Epoch = 3
	must(t, r.await(r.receive(stream(t, whole, "n"))))
}

// reportLink records the merge reports that a node sends.
type reportLink struct {
	replica.SequencerLink
	reports []*placementpb.ReplicaPosition
}

func (l *reportLink) Send(m *placementpb.ToSequencer) {
	l.reports = append(l.reports, m.GetMergeReport())
}

func TestReplicaReportsOnlyAPositionThatItHasSynced(t *testing.T) {
	d := descriptor(2, "m", "")
	r := newReceiver(t, d)
	link := &reportLink{SequencerLink: r}
	r.env.Link = link
	poll := func(p *placementpb.ReplicaPosition) {
		r.Store.Post(2, &placementpb.FromSequencer{Body: &placementpb.FromSequencer_MergePoll{MergePoll: p}})
	}
	for _, p := range []*placementpb.ReplicaPosition{{Epoch: 1, Resolved: 2}, {Epoch: 2}, {Epoch: 1, ReplicaSetVersion: 1}} {
		poll(p)
		if r.run(); len(link.reports) > 0 {
			t.Fatalf("it reports %v", link.reports)
		}
	}
	poll(&placementpb.ReplicaPosition{Epoch: 1, Resolved: 1})
	for range 3 {
		_, err := r.Store.RunRound(0)
		must(t, err)
	}
	if len(link.reports) > 0 {
		t.Fatal("it reports before the sync")
	}
	if r.run(); len(link.reports) != 1 {
		t.Errorf("reports: %v", link.reports)
	}
}

// A replica may catch up from a later leader's log. The span of the half-received snapshot would then
// block its merge, its removal and the snapshots of its neighbours, for as long as the sender is silent.
func TestUselessTransferIsEnded(t *testing.T) {
	for _, by := range []string{"a later leader", "a merge"} {
		r, left, right := mergeReceiver(t)
		in, err := r.Snapshots.Take()
		must(t, err)
		ended := false
		in.Superseded = func() { ended = true }
		must(t, in.Take(stream(t, right, "y")[0]))
		heartbeat := func(term uint64) {
			r.Receive(2, 2, &raftpb.Message{Type: raftpb.MsgHeartbeat.Enum(), From: new(uint64(1)), To: new(uint64(2)), Term: &term})
		}
		term := in.in.Header().Message.GetTerm()
		if heartbeat(term); ended {
			t.Fatal("the sender's own heartbeat ends its transfer")
		}
		if by == "a merge" {
			r.postMerge(left, right, 5)
		} else {
			heartbeat(term + 1)
		}
		if r.run(); !ended {
			t.Errorf("%s does not end the transfer", by)
		}
		in.Abort()
	}
}
