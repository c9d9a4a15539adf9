package ingest_test

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"

	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/cmd/config"
	"github.com/hawser-kv/hawser/cmd/node"
	"github.com/hawser-kv/hawser/follow/ingest"
	"github.com/hawser-kv/hawser/internal/durable"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/placement/auth"
	"github.com/hawser-kv/hawser/placement/client"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proxy/router"
	"github.com/hawser-kv/hawser/tests/support/churn"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

// batchChanges makes revisions with more than so many changes large.
func batchChanges(n int) func(*node.CoreConfig) {
	return func(c *node.CoreConfig) { c.Follow.BatchChanges = n }
}

func TestDeposedWriterChangesNothing(t *testing.T) {
	run(t, func(f fixture) {
		n := f.single(testcluster.Options{})
		deposed := func(w *ingest.Writer) {
			f.Helper()
			f.is("apply", w.Apply(f.task, events(putEvent("old", 3, 3, 1, 0)), 3), ingest.ErrDeposed)
			f.is("compact", w.Compact(f.task, 1), ingest.ErrDeposed)
			f.is("auth", w.SetAuth(f.task, nil), ingest.ErrDeposed)
			f.is("set leases", w.SetLeases(f.task, []ingest.Lease{{ID: 1, TTL: 5}}), ingest.ErrDeposed)
			f.is("drop leases", w.DropLeases(f.task, []int64{1}, 9), ingest.ErrDeposed)
		}
		first, second, third := f.takeOver(n, following), f.takeOver(n, following), f.takeOver(n, following)
		deposed(first)
		f.must(third.Apply(f.task, events(putEvent("new", 2, 2, 1, 0)), 2))
		deposed(second)
		f.change(n, stopped)
		deposed(third)
		if got := f.all(n, 0); got.Count != 1 || got.Header.Revision != 2 {
			f.Fatalf("the cluster has %v", got)
		}
	})
}

func TestBadEventsAreRejected(t *testing.T) {
	run(t, func(f fixture) {
		n := f.single(testcluster.Options{})
		f.must(f.takeOver(n, following).Apply(f.task, events(putEvent("a", 2, 2, 1, 0)), 4))
		good := putEvent("b", 5, 5, 1, 0)
		for name, c := range map[string]struct {
			event *mvccpb.Event
			want  error
		}{
			"create of a live key":     {putEvent("a", 5, 5, 1, 0), ingest.ErrDiverged},
			"update of a dead key":     {putEvent("c", 2, 5, 2, 0), ingest.ErrDiverged},
			"delete of a dead key":     {deleteEvent("c", 5), ingest.ErrDiverged},
			"a missed version":         {putEvent("a", 2, 5, 3, 0), ingest.ErrDiverged},
			"another creation":         {putEvent("a", 3, 5, 2, 0), ingest.ErrDiverged},
			"a creation in the past":   {putEvent("c", 3, 5, 1, 0), ingest.ErrDiverged},
			"a creation in the future": {putEvent("c", 9, 5, 1, 0), ingest.ErrInvalidBatch},
			"version 0":                {putEvent("c", 5, 5, 0, 0), ingest.ErrInvalidBatch},
			"no key":                   {putEvent("", 5, 5, 1, 0), ingest.ErrInvalidBatch},
			"no key-value":             {&mvccpb.Event{}, ingest.ErrInvalidBatch},
			"a falling revision":       {putEvent("c", 3, 3, 1, 0), ingest.ErrInvalidBatch},
		} {
			w := f.takeOver(n, following)
			f.is(name, w.Apply(f.task, events(good, c.event), 5), c.want)
			f.is(name+", and then", w.Apply(f.task, nil, 5), c.want)
		}
		f.is("two incomplete revisions", f.takeOver(n, following).Apply(f.task, events(good, putEvent("c", 6, 6, 1, 0)), 4), ingest.ErrInvalidBatch)
		if got := f.all(n, 0); got.Count != 1 || got.Header.Revision != 4 {
			f.Fatalf("the cluster has %v", got)
		}
	})
}

func TestRevisionsInFragmentsAreAtomic(t *testing.T) {
	t.Parallel()
	run(t, func(f fixture) {
		source, h := f.source(150)
		n := f.single(testcluster.Options{Splits: []string{"k07", "k20", "k33"}, Tune: batchChanges(2)})
		w := f.takeOver(n, following)
		all := slices.Concat(h...)
		for at := 0; at < len(all); {
			end, through := min(at+1+at%4, len(all)), h.last()
			if end < len(all) {
				through = all[end].Kv.ModRevision - 1
			}
			f.must(w.Apply(f.task, all[at:end], through))
			if got := f.all(n, 0); got.Header.Revision != through || got.Count != f.all(source, through).Count {
				f.Fatalf("complete up to %d, the follower has %d keys at revision %d", through, got.Count, got.Header.Revision)
			}
			at = end
		}
		f.same(source, n, h.last())
		f.change(n, none)
		for lease := int64(1); lease <= 3; lease++ {
			f.must(f.revoke(source, lease))
			f.must(f.revoke(n, lease))
		}
		f.same(source, n, f.all(source, 0).Header.Revision)
	})
}

func TestLargeDeleteTakesBoundedMemory(t *testing.T) {
	t.Parallel()
	run(t, func(f fixture) {
		const total, limit = 10_000, 256
		key := func(i int) string { return fmt.Sprintf("%06d", i) }
		n := f.single(testcluster.Options{Splits: []string{key(3000), key(7000)}, Tune: batchChanges(limit)})
		w := f.takeOver(n, following)
		var puts, revision []*mvccpb.Event
		for i := range total {
			puts = append(puts, putEvent(key(i), int64(i+2), int64(i+2), 1, int64(i%2)))
		}
		f.must(w.Apply(f.task, puts, total+1))
		// One key survives among the deleted ones, one is put and then deleted, and one the other way round.
		const last = total + 2
		revision = append(revision, putEvent(key(8000), 8002, last, 2, 0))
		for i := range total {
			if i != 5000 {
				revision = append(revision, deleteEvent(key(i), last))
			}
		}
		revision = append(revision, putEvent(key(1), last, last, 1, 1))
		for part := range slices.Chunk(revision, 100) {
			if f.must(w.Apply(f.task, part, last-1)); w.Held() > 6*limit {
				f.Fatalf("the writer holds %d items", w.Held())
			}
		}
		if got := f.count(n); got != total {
			f.Fatalf("%d keys before the revision is complete", got)
		}
		f.must(w.Apply(f.task, nil, last))
		if got := f.all(n, 0); got.Count != 2 || len(got.Kvs) != 2 {
			f.Fatalf("%d keys are left, and %d counted", len(got.Kvs), got.Count)
		}
		f.change(n, none)
		same := func(a, b *mvccpb.Event) bool { return a.Type == b.Type && string(a.Kv.Key) == string(b.Kv.Key) }
		if got := f.historyOf(n)[last]; !slices.EqualFunc(got, revision, same) {
			f.Fatalf("a watcher gets %d events that differ from the source's %d", len(got), len(revision))
		}
		if f.must(f.revoke(n, 1)); f.count(n) != 1 {
			f.Fatalf("after the revoke: %v", f.all(n, 0))
		}
	})
}

func TestScatteredDeletesEndAtTheLimitOfAWrite(t *testing.T) {
	run(t, func(f fixture) {
		const total, fits = 2000, 300
		key := func(i int) string { return fmt.Sprintf("%04d", i) }
		n := f.single(testcluster.Options{Tune: batchChanges(64)})
		core(n).Follow.LimitWeight(fits * mvcc.EffectsWeight([]mvcc.Effect{{Key: []byte(key(0))}}))
		w := f.takeOver(n, following)
		var puts []*mvccpb.Event
		for i := range total {
			puts = append(puts, putEvent(key(i), int64(i+2), int64(i+2), 1, 0))
		}
		f.must(w.Apply(f.task, puts, total+1))
		deletes := func(from, count, step int) (all []*mvccpb.Event) {
			for i := range count {
				all = append(all, deleteEvent(key(from+i*step), w.Revision()+1))
			}
			return all
		}

		var err error
		for _, e := range deletes(0, fits+64, 2) {
			err = w.Apply(f.task, events(e), total+1)
		}
		f.is("before the revision is complete", err, mvcc.ErrTooLarge)
		f.is("before the revision is complete", err, ingest.ErrDiverged)
		w = f.takeOver(n, following)
		f.is("one key too many", w.Apply(f.task, deletes(0, fits+1, 2), total+2), mvcc.ErrTooLarge)
		w = f.takeOver(n, following)
		f.must(w.Apply(f.task, deletes(0, fits, 2), total+2))
		f.must(w.Apply(f.task, deletes(total/2, total/2, 1), total+3)) // adjacent keys do not count
		if got := f.count(n); got != total/2-fits {
			f.Fatalf("%d keys are left", got)
		}
	})
}

func TestALoadGetsPastATooLargeRevision(t *testing.T) {
	t.Parallel()
	run(t, func(f fixture) {
		source, n := f.single(testcluster.Options{}), testcluster.StartCluster(t, 1, testcluster.Options{
			Configure: func(c *config.Config) { c.InitialClusterToken = "follower" }}).Nodes[0]
		core(n).Follow.LimitWeight(4500 * mvcc.EffectsWeight([]mvcc.Effect{{Key: []byte("2/0000")}}))
		kv, admin := source.Client(), adminpb.NewFollowClient(n.Client().ActiveConnection())
		var status *adminpb.FollowStatus
		await := func(phase adminpb.FollowPhase, revision int64) {
			f.Helper()
			testcluster.Wait(f, func() string { return fmt.Sprint(phase, " at ", revision, "; the status is ", status) }, func() bool {
				status, _ = admin.GetFollowStatus(f.ctx, &adminpb.GetFollowStatusRequest{})
				return status.GetPhase() == phase && status.Revision == revision
			})
		}
		start := func(revision int64) {
			f.Helper()
			_, err := admin.StartFollowing(f.ctx, &adminpb.StartFollowingRequest{Source: &adminpb.FollowSource{Endpoints: []string{source.Inside().ClientAddr()}}})
			f.must(err)
			await(adminpb.FollowPhase_FOLLOW_PHASE_FOLLOWING, revision)
		}
		// puts writes 100 keys in each revision. With 2 leases, every other key has lease 1.
		puts := func(revisions, leases int) (last int64) {
			for r := range revisions {
				var ops []clientv3.Op
				for i := range 100 {
					ops = append(ops, clientv3.OpPut(fmt.Sprintf("%d/%02d%02d", leases, r, i), "", clientv3.WithLease(clientv3.LeaseID(i%leases))))
				}
				res, err := kv.Txn(f.ctx).Then(ops...).Commit()
				f.must(err)
				last = res.Header.Revision
			}
			return last
		}
		f.must(f.grant(source, 1, 1000))
		before := puts(100, 2)
		start(before)
		f.must(f.revoke(source, 1))
		if await(adminpb.FollowPhase_FOLLOW_PHASE_HALTED, before); !strings.Contains(status.String(), "compact the source") {
			f.Fatalf("the status is %v", status)
		}
		last := puts(10, 1)
		_, err := kv.Compact(f.ctx, last, clientv3.WithCompactPhysical())
		f.must(err)
		start(last)
		f.same(source, n, last)
	})
}

// countingSession counts the requests to the sequencer that it accepts.
type countingSession struct {
	*client.Client
	accepted *int
}

func (s countingSession) Follow(r *placementpb.FollowRequest, done func(*placementpb.FollowResult, error)) func() {
	return s.Client.Follow(r, func(res *placementpb.FollowResult, err error) {
		if !res.GetRefused() {
			*s.accepted++
		}
		done(res, err)
	})
}

func TestOneRequestForManyRevisionsAndRanges(t *testing.T) {
	run(t, func(f fixture) {
		_, h := f.source(100)
		n := core(f.single(testcluster.Options{Splits: []string{"k10", "k20", "k30"}}))
		var requests int
		c := ingest.NewCluster(ingest.ClusterConfig{Sequencer: countingSession{n.Client, &requests}, Router: n.Router, LowSpace: n.LowSpace})
		w, _, err := c.TakeOver(f.task, &placementpb.FollowState{Mode: following})
		f.must(err)
		requests = 0
		if f.apply(w, h, h.last(), h.last()); requests != 1 {
			f.Fatalf("%d requests for %d revisions", requests, h.last())
		}
	})
}

func TestIngestDuringSplitsMovesAndMerges(t *testing.T) {
	t.Parallel()
	run(t, func(f fixture) {
		source, h := f.source(300)
		c := f.cluster(4, testcluster.Options{Splits: []string{"k10", "k20"}, Tune: batchChanges(8), Configure: func(c *config.Config) { c.Replicas = 3 }})
		w := f.takeOver(c.Nodes[3], following)
		driver := churn.New(adminpb.NewAdminClient(c.Nodes[0].Client().ActiveConnection()), 1)
		for i := 0; i < 40; i += 4 {
			driver.Offer(fmt.Appendf(nil, "k%02d", i))
		}
		ctx, stop := context.WithCancel(f.ctx)
		defer stop()
		ended := make(chan error, 1)
		go func() { ended <- driver.Run(ctx) }()
		f.apply(w, h, h.last(), 2)
		var later history
		// Ingests go on until each kind of change has happened beside them.
		for created := h.last() + 1; len(ended) == 0; {
			if done := driver.Counts(); min(done.Splits, done.Moves, done.Merges) > 0 {
				break
			}
			var puts []*mvccpb.Event
			for i := range 40 {
				puts = append(puts, putEvent(fmt.Sprintf("k%02d+", i), created, w.Revision()+1, w.Revision()+2-created, 0))
			}
			f.must(w.Apply(f.task, puts, w.Revision()+1))
			later = append(later, puts)
		}
		stop()
		f.must(<-ended)
		f.change(c.Nodes[0], none)
		for _, n := range c.Nodes {
			f.same(source, n, h.last())
		}
		// No revision is torn or lost, wherever a change of the ranges met it.
		want, got := slices.Concat(append(h, later...)...), slices.Concat(f.historyOf(c.Nodes[0])...)
		if !slices.EqualFunc(got, want, func(a, b *mvccpb.Event) bool { return proto.Equal(a, b) }) {
			f.Fatalf("a watcher gets %d events that differ from the %d applied", len(got), len(want))
		}
		for revision := int64(1); revision <= h.last(); revision += 7 {
			f.same(source, c.Nodes[revision%4], revision)
		}
	})
}

func TestWriterOutlivesTheSequencerAndANodeCatchesUp(t *testing.T) {
	t.Parallel()
	run(t, func(f fixture) {
		source, h := f.source(300)
		logger, logged := observer.New(zap.InfoLevel)
		c := f.cluster(3, testcluster.Options{
			Splits: []string{"k20"}, Logger: zap.New(logger), Tune: func(c *node.CoreConfig) { c.KeepEntries, c.MaxLogBytes = 4, 1024 },
		})
		f.read(c.Nodes[0])
		behind := c.Leader()
		at := slices.Index(c.Nodes, behind)
		home, third := c.Nodes[(at+1)%3], c.Nodes[(at+2)%3]
		w := f.takeOver(home, following)
		f.apply(w, h, 20, 1)
		killed := make(chan struct{})
		go func() { behind.Kill(); close(killed) }()
		f.apply(w, h, h.last()-20, 2)
		<-killed
		behind.Restart()
		f.same(source, behind, w.Revision())
		testcluster.Wait(f, func() string { return "a snapshot of the meta group" }, func() bool {
			return logged.FilterMessage("sent a snapshot").FilterField(zap.Uint64("group", durable.MetaGroupID)).Len() > 0
		})
		third.Kill() // the quorum now needs the node that was behind
		f.apply(f.takeOver(behind, following), h, h.last(), 2)
		f.same(source, behind, h.last())
	})
}

func TestLeasesWaitForThePromotion(t *testing.T) {
	run(t, func(f fixture) {
		n := f.single(testcluster.Options{})
		w := f.takeOver(n, following)
		leases := func(want ...ingest.Lease) (asOf int64) {
			f.Helper()
			got, asOf, err := w.Leases(f.task)
			if f.must(err); !slices.Equal(got, want) {
				f.Fatalf("leases %v, want %v", got, want)
			}
			return asOf
		}
		tick := func(seconds int) {
			for range 10 * seconds {
				core(n).Placement.TickLeases()
			}
		}
		f.is("a TTL of 0", w.SetLeases(f.task, []ingest.Lease{{ID: 1}}), ingest.ErrInvalidBatch)
		f.must(w.Apply(f.task, events(putEvent("a", 2, 2, 1, -1)), 2))
		f.must(w.SetLeases(f.task, []ingest.Lease{{ID: 2, TTL: 5000}, {ID: 3, TTL: 5000}}))
		asOf := leases(ingest.Lease{ID: -1, TTL: placementpb.UnknownLeaseTTL}, ingest.Lease{ID: 2, TTL: 5000}, ingest.Lease{ID: 3, TTL: 5000})
		f.must(w.SetLeases(f.task, []ingest.Lease{{ID: -1, TTL: 300}}))
		f.must(w.Apply(f.task, events(putEvent("b", 3, 3, 1, 2)), 3))
		f.must(w.DropLeases(f.task, []int64{3, 2, 3, 44}, asOf))
		for range 2 {
			tick(400)
			leases(ingest.Lease{ID: -1, TTL: 300}, ingest.Lease{ID: 2, TTL: 5000})
			n.Kill()
			n.Restart()
			w = f.takeOver(n, following)
		}
		f.change(n, none)
		if l, err := core(n).Router.GetLease(f.ctx, unchecked, -1, true); err != nil || l.Remaining < 200 || len(l.Keys) != 1 {
			f.Fatalf("after the promotion: %+v, %v", l, err)
		}
		tick(400)
		testcluster.Wait(f, func() string { return "the expiry" }, func() bool { return f.count(n) == 1 })
	})
}

func TestPlaceholdersAreNotServed(t *testing.T) {
	run(t, func(f fixture) {
		n := f.single(testcluster.Options{})
		w := f.takeOver(n, loading)
		f.must(w.MarkIncomplete(f.task, 10))
		f.must(w.ApplyVersions(f.task, []mvcc.Version{
			{Place: mvcc.Place{Revision: 3, Sub: 1 << 31}, Key: []byte("a"), CreateRevision: 3, Number: 1},
			{Place: mvcc.Place{Revision: 8, Sub: 2}, Key: []byte("a"), CreateRevision: 3, Number: 5},
		}, 10))
		f.must(w.Compact(f.task, 9))
		for _, mode := range []placementpb.FollowMode{none, following, promoting, fenced} {
			_, err := core(n).Follow.Change(f.task, f.next(n, mode), 0)
			f.is(mode.String(), err, ingest.ErrIncomplete)
		}
		f.is("a compaction ahead", w.Compact(f.task, 11), mvcc.ErrFutureRev)
		f.must(w.Compact(f.task, 10))
		f.must(w.Compact(f.task, 4))
		status := f.change(n, following)
		if got := f.all(n, 0); status.Compacted != 10 || status.State.LoadedTo != 10 || got.Count != 1 || got.Kvs[0].Version != 5 {
			f.Fatalf("after the load: %+v, %v", status, got)
		}
	})
}

func TestFullFollowerStillDeletes(t *testing.T) {
	run(t, func(f fixture) {
		n := f.single(testcluster.Options{Configure: func(c *config.Config) { c.QuotaBackendBytes = 1 << 20 }})
		w := f.takeOver(n, following)
		var err error
		testcluster.Wait(f, func() string { return "the alarm" }, func() bool {
			next := w.Revision() + 1
			put := putEvent(fmt.Sprint(next), next, next, 1, 0)
			put.Kv.Value = testcluster.Incompressible(64 << 10)
			err = w.Apply(f.task, events(put), next)
			return err != nil
		})
		f.is("a put", err, router.ErrNoSpace)
		w = f.takeOver(n, following)
		f.must(w.Apply(f.task, events(deleteEvent("2", w.Revision()+1)), w.Revision()+1))
	})
}

func TestAuthIsReplaced(t *testing.T) {
	run(t, func(f fixture) {
		n := f.single(testcluster.Options{})
		w := f.takeOver(n, following)
		snapshot := func(revision uint64, passwords ...string) *placementpb.AuthSnapshot {
			all := &placementpb.AuthSnapshot{Header: &placementpb.AuthHeader{Revision: revision}}
			for i, password := range passwords {
				all.Users = append(all.Users, &placementpb.AuthUser{Id: revision - uint64(i), Name: fmt.Sprint("u", i), Password: []byte(password)})
			}
			return all
		}
		f.is("auth without root", w.SetAuth(f.task, &placementpb.AuthSnapshot{Header: &placementpb.AuthHeader{Enabled: true, Revision: 3}}), ingest.ErrInvalidBatch)
		first, second := snapshot(10, "same", "old", "gone"), snapshot(20, "same", "new")
		f.must(w.SetAuth(f.task, first))
		f.must(w.SetAuth(f.task, second))
		for range 2 {
			if v := core(n).Auth.View(); v.Revision() != 20 || v.User("u2") != nil || string(v.User("u1").Password) != "new" {
				f.Fatalf("the node has %v", v)
			}
			n.Kill()
			n.Restart()
		}

		// A node may learn of the replacement in a new session, and two clusters may be at one auth revision.
		for _, cut := range []*placementpb.Cut{{Auth: second}, {First: true, Auth: snapshot(10, "same", "new")}} {
			var ended []string
			copied := auth.NewCopy()
			f.must(copied.Cut(&placementpb.Cut{First: true, Auth: first}))
			copied.Ended = func(user string, _ bool) { ended = append(ended, user) }
			if err := copied.Cut(cut); err != nil || !slices.Equal(ended, []string{"u1", "u2"}) {
				f.Fatalf("with %v the tokens of %q end: %v", cut, ended, err)
			}
		}
	})
}
