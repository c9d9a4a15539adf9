package host

import (
	"errors"
	"testing"

	"github.com/cockroachdb/pebble/v2"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/hawser-kv/hawser/internal/durable"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/range/replica"
	"github.com/hawser-kv/hawser/range/snapshot"
	"github.com/hawser-kv/hawser/range/store"
)

// await does all work, and returns how something has ended.
func (r *receiver) await(e *ending) error {
	r.t.Helper()
	r.run()
	r.behind()
	r.run()
	if e.calls != 1 {
		r.t.Fatalf("it has ended %d times", e.calls)
	}
	return e.err
}

func (r *receiver) remove(d *rangepb.RangeDescriptor, replicaID uint64) *ending {
	e := &ending{}
	r.Snapshots.RemoveReplica(d.RangeId, replicaID, d.Start, d.Epoch, func(err error) { e.calls++; e.err = err })
	return e
}

// offer returns what the node says to the first chunk of a snapshot.
func (r *receiver) offer(d *rangepb.RangeDescriptor) error {
	in, err := r.Snapshots.Take()
	must(r.t, err)
	defer in.Abort()
	return in.Take(stream(r.t, d, "n")[0])
}

func (r *receiver) wantNoRows(lower, upper []byte) {
	r.t.Helper()
	it, err := r.engine.DB.NewIter(&pebble.IterOptions{LowerBound: lower, UpperBound: upper})
	must(r.t, err)
	if it.First() {
		r.t.Errorf("row %x is left", it.Key())
	}
	must(r.t, it.Close())
}

// wantGone checks that replica 2 of the last range is gone and does not come back.
func (r *receiver) wantGone(d *rangepb.RangeDescriptor) {
	r.t.Helper()
	if r.votes(d.RangeId, 2, 3, 20) || r.roster.has(d.RangeId) {
		r.t.Error("a message brings it back")
	}
	if err := r.offer(d); !errors.Is(err, replica.ErrRemoved) {
		r.t.Errorf("a snapshot for it: %v", err)
	}
	_, owns := r.Readers.Spans()[d.RangeId]
	if owns || r.Readers.Have([]rangepb.Span{d.Span()}) || r.Check([]rangepb.Piece{{RangeID: d.RangeId, Start: d.Start}}) == nil {
		r.t.Error("it has its span, or is read")
	}
	r.wantNoRows(durable.GroupKey(d.RangeId, 0), durable.GroupKey(d.RangeId+1, 0))
	r.wantNoRows(mvcc.VersionSpan(d.Start, nil))
}

func TestRemovedReplicaStaysAwayAndALaterOneBeginsFresh(t *testing.T) {
	d, later := descriptor(2, "m", ""), descriptor(2, "m", "")
	later.Replicas[1].ReplicaId = 4
	for _, state := range []string{"not here", "blank", "loaded", "asleep", "waited for"} {
		t.Run(state, func(t *testing.T) {
			r := newReceiver(t, descriptor(1, "", "m"))
			if state != "not here" && state != "blank" {
				must(t, r.await(r.receive(stream(t, d, "n"))))
			}
			if state != "not here" && !r.votes(2, 2, 3, 7) {
				t.Fatal("it does not vote")
			}
			switch state {
			case "asleep":
				r = r.crash()
			case "waited for":
				r.Readers.Await(2, 1, 9, func(err error) { t.Errorf("a read is answered: %v", err) })
			}
			must(t, r.await(r.remove(d, 2)))
			for _, r := range []*receiver{r, r.crash()} {
				r.wantGone(d)
				if !r.votes(2, 4, 1, 2) {
					t.Error("the later replica has the term of the removed one")
				}
				must(t, r.await(r.remove(d, 2)))
				if r.votes(2, 4, 3, 2) {
					t.Error("a repeated removal took the later replica's vote")
				}
				must(t, r.await(r.receive(stream(t, later, "p"))))
				must(t, r.await(r.remove(d, 1)))
				if n, p := r.value(d, "n"), r.value(d, "p"); n != "" || p != "v" {
					t.Errorf("the later replica has n=%q, p=%q", n, p)
				}
				if got, err := replica.ReadTombstone(r.crash().engine.DB, 2); err != nil || got.MinReplicaID != 3 {
					t.Errorf("tombstone %+v, %v", got, err)
				}
			}
		})
	}
}

// Background work may begin at once, so it must not be handed out before the replica is closed.
func TestRemovalWaitsUntilTheReplicaIsClosed(t *testing.T) {
	d := descriptor(1, "", "")
	r := newReceiver(t, d)
	must(t, r.await(r.receive(stream(t, d, "n"))))
	r.Receive(1, 2, &raftpb.Message{Type: raftpb.MsgHeartbeat.Enum(), From: new(uint64(1)), To: new(uint64(2)), Term: new(uint64(6))})
	r.run()
	if r.Readers.Leader(1) == 0 {
		t.Fatal("the replica follows nobody")
	}
	r.Snapshots.cfg.Background = func(f func()) {
		if r.roster.has(1) || r.Readers.Leader(1) != 0 { // a closed replica knows no leader
			t.Error("the replica is not closed yet")
		}
		r.background = append(r.background, f)
	}
	end := r.remove(d, 2)
	r.run()
	if r.votes(1, 2, 3, 7) {
		t.Error("it votes while it is removed")
	}
	if got := r.crash().value(d, "n"); got != "v" {
		t.Errorf("after a crash before the ingest it has %q", got)
	}
	must(t, r.await(end))
	r.wantGone(d)
}

func TestRemovalIsRefusedUntilTheSplitIsApplied(t *testing.T) {
	right := descriptor(2, "m", "")
	r := newReceiver(t, descriptor(1, "", ""))
	var held *snapshot.HeldError
	if err := r.await(r.remove(right, 2)); !errors.As(err, &held) || held.RangeID != 1 {
		t.Fatalf("before the split: %v", err)
	}
	r.postSplit()
	r.run()
	must(t, r.await(r.remove(right, 2)))
	r = r.crash()
	r.postSplit()
	r.run()
	r.wantGone(right)
}

// The left range would apply the split after such a snapshot, and begin the removed replica.
func TestSnapshotOlderThanTheSplitOfARemovedReplicaIsRefused(t *testing.T) {
	r := newReceiver(t)
	must(t, r.await(r.remove(atEpoch(descriptor(2, "m", ""), 2), 2)))
	if err := r.takeAll(stream(t, descriptor(1, "", ""), "n")); !errors.Is(err, replica.ErrRemoved) {
		t.Errorf("older than the split: %v", err)
	}
	must(t, r.offer(descriptor(1, "", "m")))
}

func TestRefusedRemovalLeavesTheReplica(t *testing.T) {
	d := descriptor(1, "", "")
	r := newReceiver(t, d)
	refused := func(e *ending, want error) {
		t.Helper()
		if err := r.await(e); !errors.Is(err, want) {
			t.Errorf("got %v, want %v", err, want)
		}
		if got := r.value(d, "n"); got != "v" {
			t.Errorf("after %v it has %q", want, got)
		}
	}
	r.receive(stream(t, d, "n"))
	refused(r.remove(d, 2), snapshot.ErrOverlap)
	refused(r.remove(d, 1), errBadRemoval)
	refused(r.remove(descriptor(1, "a", ""), 2), errBadRemoval)
	refused(r.remove(descriptor(durable.MetaGroupID, "", ""), 2), errBadRemoval)

	b := r.engine.DB.NewBatch()
	must(t, r.cfg.MVCC.Apply(b, 6, []mvcc.Effect{{Key: []byte("n"), End: []byte("o"), Count: 1, Tombstone: true}}))
	must(t, b.Commit(pebble.Sync))
	if err := r.await(r.remove(d, 2)); !errors.Is(err, snapshot.ErrPending) || !r.votes(1, 2, 3, 7) {
		t.Errorf("with a pending deletion: %v, and it said %v", err, r.said)
	}
	if got := r.HashAwaited(); got != 6 {
		t.Errorf("the removal hurries the deletions up to revision %d", got)
	}
	must(t, r.Check([]rangepb.Piece{{RangeID: 1}}))

	r.Store.Stop()
	if e := r.remove(d, 2); e.calls != 1 || !errors.Is(e.err, store.ErrStopped) {
		t.Errorf("after the end: %+v", e)
	}
}
