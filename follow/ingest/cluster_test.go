package ingest_test

import (
	"errors"
	"fmt"
	"math"
	"slices"
	"sync"
	"sync/atomic"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/follow/ingest"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proxy/router"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

// rejectsWrites tries every kind of write. The keyspace must be split between k00 and k39, and lease 1
// must exist.
func (f fixture) rejectsWrites(n *testcluster.Node) {
	f.Helper()
	r := core(n).Router
	_, err := f.put(n, "k00", 0)
	f.is("put", err, router.ErrReadOnly)
	put := func(key string) *pb.RequestOp {
		return &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: &pb.PutRequest{Key: []byte(key)}}}
	}
	_, err = r.Do(f.ctx, &mvcc.Request{Txn: &pb.TxnRequest{Success: []*pb.RequestOp{put("k00"), put("k39")}}, Permit: unchecked})
	f.is("transaction", err, router.ErrReadOnly)
	_, err = r.Compact(f.ctx, unchecked, 0, 1)
	f.is("compaction", err, router.ErrReadOnly)
	_, err = r.ChangeAuth(f.ctx, "", &placementpb.AuthChange{Change: &placementpb.AuthChange_AddRole{AddRole: &placementpb.AuthAddRole{Name: "r"}}})
	f.is("auth change", err, router.ErrReadOnly)
	f.is("lease grant", f.grant(n, 99, 10), router.ErrReadOnly)
	f.is("lease revoke", f.revoke(n, 1), router.ErrReadOnly)
}

func TestFollowAndPromote(t *testing.T) {
	run(t, func(f fixture) {
		source, h := f.source(200)
		c := f.cluster(3, testcluster.Options{Splits: []string{"k10", "k20", "k30"}})
		w := f.takeOver(c.Nodes[1], following)
		f.apply(w, h, h.last()/2, 1)
		f.apply(w, h, h.last(), 1000)
		f.must(w.Apply(f.task, slices.Concat(h[h.last()-3:]...), h.last())) // a repeat
		for _, n := range c.Nodes {
			f.rejectsWrites(n)
			f.same(source, n, h.last())
		}
		f.same(source, c.Nodes[0], h.last()/3)

		status, err := core(c.Nodes[2]).Follow.Change(f.task, f.next(c.Nodes[2], none), 0)
		f.must(err)
		if status.Revision != h.last() || status.State.ReadOnly() || core(c.Nodes[2]).Follow.State().ReadOnly() {
			f.Fatalf("after the promotion at %d: %+v", h.last(), status)
		}
		f.is("apply", w.Apply(f.task, nil, h.last()+1), ingest.ErrDeposed)
		// The same keys go with each lease, at the same revisions.
		for lease := int64(1); lease <= 3; lease++ {
			f.must(f.revoke(source, lease))
			f.must(f.revoke(c.Nodes[0], lease))
		}
		f.same(source, c.Nodes[1], f.all(source, 0).Header.Revision)
	})
}

func TestChangesAreChecked(t *testing.T) {
	run(t, func(f fixture) {
		n := f.single(testcluster.Options{})
		c := core(n).Follow
		change := func(state *placementpb.FollowState) error { _, err := c.Change(f.task, state, 0); return err }
		f.is("no state", change(nil), ingest.ErrInvalidBatch)
		f.is("an unknown mode", change(&placementpb.FollowState{Mode: 77}), ingest.ErrInvalidBatch)
		f.is("promoting at once", change(f.next(n, promoting)), ingest.ErrInvalidBatch)
		f.is("a writer of its own", change(&placementpb.FollowState{Mode: loading, Writer: 9}), ingest.ErrInvalidBatch)
		f.is("a long detail", change(&placementpb.FollowState{Detail: make([]byte, placementpb.MaxFollowDetailBytes+1)}), ingest.ErrInvalidBatch)
		_, err := c.Change(f.task, f.next(n, none), 5)
		f.is("a bump of a writable cluster", err, ingest.ErrInvalidBatch)

		f.must(f.grant(n, 1, 1000))
		f.is("a lease", change(f.next(n, loading)), ingest.ErrNotEmpty)
		f.must(f.revoke(n, 1))
		_, err = f.put(n, "k", 0)
		f.must(err)
		f.is("a write", change(f.next(n, following)), ingest.ErrNotEmpty)
		if status := f.read(n); status.State != nil {
			f.Fatalf("rejected changes left %v", status.State)
		}

		stale := f.next(n, fenced)
		f.change(n, fenced)
		status, err := c.Change(f.task, stale, 0)
		if f.is("an old version", err, ingest.ErrConflict); status.State.GetVersion() != 1 {
			f.Fatalf("the conflict names %v", status.State)
		}
		_, _, err = c.TakeOver(f.task, f.next(n, fenced))
		f.is("a writer under a fence", err, ingest.ErrInvalidBatch)
		for _, bump := range []int64{-1, math.MaxInt64} {
			_, err = c.Change(f.task, f.next(n, none), bump)
			f.is("a bump", err, ingest.ErrInvalidBatch)
		}
		// The way back: a fenced cluster keeps its data, and follows.
		f.must(f.takeOver(n, following).Apply(f.task, events(putEvent("k", 2, 3, 2, 0)), 3))
	})
}

// failOver ends the sequencer's node, and starts it again. It returns another node.
func (f fixture) failOver(c *testcluster.Cluster, end func(*testcluster.Node)) *testcluster.Node {
	f.Helper()
	var leader *testcluster.Node
	testcluster.Wait(f, func() string { return "a sequencer" }, func() bool { leader = c.Leader(); return leader != nil })
	end(leader)
	other := c.Nodes[(slices.Index(c.Nodes, leader)+1)%len(c.Nodes)]
	f.read(other)
	leader.Restart()
	return other
}

func TestRevisionSurvivesFailoversInEveryMode(t *testing.T) {
	t.Parallel()
	run(t, func(f fixture) {
		source, h := f.source(60)
		c := f.cluster(3, testcluster.Options{Splits: []string{"k20"}})
		n := f.failOver(c, (*testcluster.Node).Kill)
		if got := f.read(n).Revision; got != 1 {
			f.Fatalf("an unwritten cluster is at revision %d", got)
		}
		for i, mode := range []placementpb.FollowMode{loading, following, promoting, stopped, fenced} {
			if f.change(n, mode).State.Ingests() {
				f.apply(f.takeOver(n, mode), h, h.last()*int64(i+1)/3, 5)
			}
			before := f.read(n)
			n = f.failOver(c, []func(*testcluster.Node){(*testcluster.Node).Kill, (*testcluster.Node).Close}[i%2])
			if after := f.read(n); after.Revision != before.Revision || !proto.Equal(after.State, before.State) {
				f.Fatalf("%+v became %+v", before, after)
			}
			f.same(source, n, before.Revision)
		}
		c.Each((*testcluster.Node).Kill)
		c.Each((*testcluster.Node).Restart)
		f.rejectsWrites(n)
		f.change(n, none)
		if revision, err := f.put(n, "k", 0); err != nil || revision != h.last()+1 {
			f.Fatalf("the first write after revision %d: %d, %v", h.last(), revision, err)
		}
	})
}

func TestWriteIsBeforeTheFenceOrRejected(t *testing.T) {
	t.Parallel()
	run(t, func(f fixture) {
		c := f.cluster(3, testcluster.Options{Splits: []string{"3"}})
		for round := range 3 {
			var writers, started sync.WaitGroup
			var acknowledged atomic.Int64
			before, newest := f.count(c.Nodes[0]), make([]int64, 6)
			for i := range newest {
				started.Add(1)
				writers.Go(func() {
					began := sync.OnceFunc(started.Done)
					defer began()
					for j := 0; ; j++ {
						revision, err := f.put(c.Nodes[i%3], fmt.Sprint(i, "/", round, "/", j), 0)
						if err != nil {
							if !errors.Is(err, router.ErrReadOnly) {
								f.Errorf("put: %v", err)
							}
							return
						}
						if newest[i] = revision; acknowledged.Add(1) > 30 {
							began()
						}
					}
				})
			}
			started.Wait()
			final := f.change(c.Nodes[round], fenced).Revision
			writers.Wait()
			got := f.all(c.Nodes[0], 0)
			if got.Header.Revision != final || slices.Max(newest) > final || got.Count != before+acknowledged.Load() {
				f.Fatalf("fenced at %d with %d new keys; now at %d with %d, written up to %d",
					final, acknowledged.Load(), got.Header.Revision, got.Count-before, slices.Max(newest))
			}
			f.change(c.Nodes[0], none)
			testcluster.Wait(f, func() string { return "the release" }, func() bool { return !core(c.Nodes[1]).Follow.State().ReadOnly() })
		}
	})
}

func TestBump(t *testing.T) {
	run(t, func(f fixture) {
		n := f.single(testcluster.Options{Splits: []string{"m"}})
		f.must(f.takeOver(n, following).Apply(f.task, events(putEvent("a", 2, 2, 1, 0), putEvent("a", 2, 3, 2, 0)), 3))
		const bumped = 3 + 1_000_000_000
		status, err := core(n).Follow.Change(f.task, f.next(n, none), 1_000_000_000)
		if f.must(err); status.Revision != bumped || status.Compacted != bumped || status.State.BumpedTo != bumped {
			f.Fatalf("after the bump: %+v", status)
		}
		if res := <-n.Client().Watch(f.ctx, "a", clientv3.WithRev(4)); res.CompactRevision != bumped {
			f.Fatalf("a watcher that resumes gets %+v", res)
		}
		if revision, err := f.put(n, "z", 0); err != nil || revision != bumped+1 {
			f.Fatalf("the next write: %d, %v", revision, err)
		}
		testcluster.Wait(f, func() string { return "the compaction" }, func() bool { return core(n).MVCC.Forgotten() == bumped })
		n.Kill()
		n.Restart()
		if got := f.all(n, bumped); got.Count != 1 || got.Kvs[0].ModRevision != 3 {
			f.Fatalf("after a restart: %v", got)
		}
	})
}
