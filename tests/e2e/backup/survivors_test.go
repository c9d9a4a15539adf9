package backup

import (
	"bytes"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/hawser-kv/hawser/backup/recovery"
	"github.com/hawser-kv/hawser/cmd/config"
	"github.com/hawser-kv/hawser/cmd/node"
	"github.com/hawser-kv/hawser/internal/durable"
	"github.com/hawser-kv/hawser/internal/risk"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/range/raftlog"
	"github.com/hawser-kv/hawser/range/replica"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

// These tests record a node's engine after each phase of a history, and assemble survivors whose Raft
// groups stopped in different phases.

const (
	phases = 7
	// In splitPhase, range splitParent gives its last keys to splitChild.
	splitPhase, splitParent, splitChild = 4, 2, 5
	// idleRange is written in the first phase only, and stays active.
	idleRange = 4
	// In mergePhase, which follows the others, range 3 takes over idleRange.
	mergePhase = phases
)

// balances are in ranges 1, 2, 3 and splitChild. Their total is 0.
var balances = []string{"a/account", "b/account", "c/account", "bz/account"}

type recording struct {
	t         *testing.T
	client    *clientv3.Client
	nodeID    uint64
	engines   [phases + 1]*pebble.DB
	revisions [phases + 1]int64
}

func memoryEngine(t *testing.T) *pebble.DB {
	opts := mvcc.EngineOptions(vfs.NewMem())
	opts.Logger = quietLogger{pebble.DefaultLogger}
	return must(pebble.Open("", opts))(t)
}

type quietLogger struct{ pebble.Logger }

func (quietLogger) Infof(string, ...any) {}

func copyRows(t *testing.T, to *pebble.DB, from pebble.Reader, lower, upper []byte, keep func(key []byte) bool) {
	it := must(from.NewIter(&pebble.IterOptions{LowerBound: lower, UpperBound: upper}))(t)
	for it.First(); it.Valid(); it.Next() {
		if keep == nil || keep(it.Key()) {
			check(t, to.Set(it.Key(), it.Value(), pebble.NoSync))
		}
	}
	check(t, it.Close())
}

// record runs the phases on a cluster, and copies a member's engine after each.
func record(t *testing.T) *recording {
	cluster := startCluster(t, 3, testcluster.Options{
		Configure: func(c *config.Config) { c.Replicas = 3 },
		Tune: func(c *node.CoreConfig) {
			c.Boundaries = [][]byte{[]byte("b"), []byte("c"), []byte("d")}
			c.Router.SpanKeys, c.Limits.MaxDeletedKeys, c.Limits.IdleTicks = 2, 2, 1<<30
		},
	})
	// The members retain the meta log for a learner that is down. A truncation would leave a gap between
	// the state of one phase and the log of a later one.
	testcluster.Wait(t, func() string { return "a learner" }, func() bool {
		_, err := cluster.Nodes[0].Client().MemberAddAsLearner(t.Context(), []string{cluster.PeerURL(3)})
		return err == nil
	})
	learner := cluster.NewJoiner()
	learner.Restart()
	learner.Close()
	n, ctx, random := cluster.Nodes[2], t.Context(), rand.New(rand.NewPCG(1, 2))
	r, core := &recording{t: t, client: n.Client(), nodeID: n.Inside().Core().NodeID}, n.Inside().Core()
	must(r.client.Put(ctx, "d/idle", ""))(t)
	amounts := make([]int, len(balances))
	admin := adminpb.NewAdminClient(r.client.ActiveConnection())
	for phase := range phases + 1 {
		if phase == mergePhase {
			testcluster.Wait(t, func() string { return "the merge" }, func() bool {
				job, _ := admin.MergeRange(ctx, &adminpb.MergeRangeRequest{RangeId: 3, RightRangeId: idleRange})
				return job.GetState() == adminpb.JobProgress_STATE_DONE
			})
			must(r.client.Put(ctx, "d/merged", ""))(t)
		}
		if phase == splitPhase {
			n.Split("bz")
		}
		for range 8 {
			from, to := random.IntN(4), random.IntN(4)
			if phase == 2 { // Only transfers between ranges.
				from, to = from%3, (from%3+1)%3
			}
			switch prefix := strings.Replace(balances[from], "account", "k", 1); {
			case from != to && (phase == 2 || random.IntN(2) == 0):
				amounts[from]--
				amounts[to]++
				must(r.client.Txn(ctx).Then(
					clientv3.OpPut(balances[from], strconv.Itoa(amounts[from])), clientv3.OpPut(balances[to], strconv.Itoa(amounts[to]))).Commit())(t)
			case random.IntN(3) == 0:
				must(r.client.Delete(ctx, prefix, clientv3.WithPrefix()))(t)
			default:
				key := func() string { return fmt.Sprint(prefix, random.IntN(1000)) }
				must(r.client.Txn(ctx).Then(clientv3.OpPut(key()+"a", ""), clientv3.OpPut(key()+"b", ""), clientv3.OpPut(prefix, key())).Commit())(t)
			}
		}
		r.revisions[phase] = must(r.client.Get(ctx, "a", clientv3.WithFromKey()))(t).Header.Revision
		testcluster.Wait(t, func() string { return "the node to store all of the phase" }, func() bool {
			if r.engines[phase] != nil {
				check(t, r.engines[phase].Close())
			}
			pending := core.MVCC.PendingSpans()
			r.engines[phase] = memoryEngine(t)
			copyRows(t, r.engines[phase], core.DB, nil, nil, nil)
			p := r.plan(risk.Consent{}, r.assemble(at(phase, phase, true), phase))
			return pending == 0 && p.Proven >= r.revisions[phase]
		})
		t.Cleanup(func() { check(t, r.engines[phase].Close()) })
	}
	return r
}

// progress is the phase that a group has applied, and that up to which it has the log.
type progress struct {
	applied, logged int
	truncated       bool
}

// at returns the same progress for all groups.
func at(applied, logged int, truncated bool) map[uint64]progress {
	groups := make(map[uint64]progress)
	for id := range uint64(splitChild + 1) {
		groups[id] = progress{applied, logged, truncated}
	}
	return groups
}

// noMarks stands for the data of a release that stored no marks.
const noMarks = -1

func (r *recording) assemble(groups map[uint64]progress, marksPhase int) recovery.Survivor {
	t, db := r.t, memoryEngine(r.t)
	t.Cleanup(func() { check(t, db.Close()) })
	if marksPhase != noMarks {
		copyRows(t, db, r.engines[marksPhase], durable.NodeKey("marks"), durable.NodeKey("marks0"), nil)
	}
	for id, p := range groups {
		if parent, ok := groups[splitParent]; id == splitChild && (p.applied < splitPhase || ok && parent.applied < splitPhase) {
			continue
		}
		if id == idleRange && p.applied == mergePhase {
			continue
		}
		applied := r.engines[p.applied]
		copyRows(t, db, applied, durable.GroupKey(id, 0), durable.GroupKey(id+1, 0), nil)
		for _, kind := range []byte{durable.KindLog, durable.KindHardState} {
			copyRows(t, db, r.engines[p.logged], durable.GroupKey(id, kind), durable.GroupKey(id, kind+1), nil)
		}
		if p.truncated {
			a := must(raftlog.ReadApplied(db, id))(t)
			row := raftlog.RestoredRows(id, a.Index, a.Term, raftlog.HardState{})[1]
			check(t, db.Set(row.Key, row.Value, pebble.NoSync))
		}
		if id == durable.MetaGroupID {
			continue
		}
		span := must(replica.Load(applied, id))(t).Descriptor.Span()
		lower, upper := mvcc.VersionSpan(span.Start, span.End)
		copyRows(t, db, applied, lower, upper, nil)
		lower, upper = mvcc.EventSpan(0, 1<<62)
		copyRows(t, db, applied, lower, upper, func(key []byte) bool { return span.Contains(key[1+8+4:]) })
	}
	return recovery.Survivor{Dir: "survivor", ClusterID: 1, NodeID: r.nodeID, DB: db}
}

func (r *recording) plan(consent risk.Consent, survivors ...recovery.Survivor) *recovery.Plan {
	r.t.Helper()
	p := must(recovery.NewPlan(r.t.Context(), survivors, recovery.Options{Consent: consent}))(r.t)
	if consent.AllowLostWrites && p.Consistent >= p.Compacted && risk.Needs(p.Check(), risk.KeepNewest) {
		// It drops nothing, so the flag accepts what it has assumed without changing the state.
		return r.plan(risk.Consent{KeepNewest: true}, survivors...)
	}
	if len(p.Warnings) > 0 {
		r.t.Fatal(p.Warnings)
	}
	return p
}

func recovered(t *testing.T, p *recovery.Plan) (kvs []*mvccpb.KeyValue) {
	t.Helper()
	check(t, must(p.State(t.Context()))(t).Each(func(v *mvcc.Version) error {
		kv := &mvccpb.KeyValue{}
		v.KeyValue(kv)
		kv.Key, kv.Value = bytes.Clone(kv.Key), bytes.Clone(kv.Value)
		kvs = append(kvs, kv)
		return nil
	}))
	return kvs
}

func describeAll(kvs []*mvccpb.KeyValue) (facts []string) {
	for _, kv := range kvs {
		facts = append(facts, describe(kv)+string(kv.Value))
	}
	return facts
}

func totalOf(kvs []*mvccpb.KeyValue) (total int) {
	for _, kv := range kvs {
		if amount, err := strconv.Atoi(string(kv.Value)); err == nil && bytes.HasSuffix(kv.Key, []byte("/account")) {
			total += amount
		}
	}
	return total
}

// wantPrefix checks that the plan's state is the cluster's at a revision that includes a phase,
// unless that is negative.
func (r *recording) wantPrefix(t *testing.T, what string, p *recovery.Plan, phase int) {
	t.Helper()
	if phase >= 0 && p.Revision < r.revisions[phase] {
		t.Fatalf("%s: keeps revision %d, want at least %d", what, p.Revision, r.revisions[phase])
	}
	want := must(r.client.Get(t.Context(), "a", clientv3.WithFromKey(), clientv3.WithRev(p.Revision)))(t)
	wantSame(t, fmt.Sprint(what, " at ", p.Revision), describeAll(recovered(t, p)), describeAll(want.Kvs))
}

func TestRecoveryFromLaggingSurvivors(t *testing.T) {
	r := record(t)
	const last = phases - 1
	// The plans return to a prefix, whatever that drops.
	drop := risk.Consent{AllowLostWrites: true}

	// Every state is a prefix. Keeping each range's newest state instead breaks the total.
	random, torn := rand.New(rand.NewPCG(3, 4)), 0
	for range 100 {
		groups, slowest := make(map[uint64]progress), last
		for id := range uint64(splitChild + 1) {
			logged := max(random.IntN(phases), random.IntN(phases))
			groups[id], slowest = progress{random.IntN(logged + 1), logged, random.IntN(2) == 0}, min(slowest, logged)
		}
		marksPhase := random.IntN(phases+1) - 1
		s := r.assemble(groups, marksPhase)
		if parent, child := groups[splitParent], groups[splitChild]; parent.applied >= splitPhase && child.applied < splitPhase {
			if err := r.plan(drop, s).Check(); !risk.Needs(err, risk.AllowEmptySpans) {
				t.Fatalf("%v: a missing range: %v", groups, err)
			}
			continue
		}
		if p := r.plan(drop, s); p.Proven == p.Revision || marksPhase == last {
			reached := marksPhase
			if marksPhase > min(slowest, splitPhase-1) {
				reached = -1
			}
			r.wantPrefix(t, fmt.Sprint(groups, " with marks ", marksPhase), p, reached)
		}
		if totalOf(recovered(t, r.plan(risk.Consent{KeepNewest: true}, s))) != 0 {
			torn++
		}
	}
	if torn == 0 {
		t.Error("no survivor was torn, so the test shows nothing")
	}

	r.wantPrefix(t, "unapplied entries", r.plan(drop, r.assemble(at(0, splitPhase-1, true), noMarks)), splitPhase-1)
	r.wantPrefix(t, "an unapplied split", r.plan(drop, r.assemble(at(0, last, true), last)), splitPhase-1)
	r.wantPrefix(t, "an idle range without marks", r.plan(drop, r.assemble(at(last, last, true), noMarks)), last)

	// Without marks, a meta log that lacks the last transactions costs only the writes since its end.
	groups := at(2, 3, true)
	groups[durable.MetaGroupID] = progress{2, 2, false}
	r.wantPrefix(t, "a meta log that lags", r.plan(drop, r.assemble(groups, noMarks)), 2)

	// A replica that the hash check has outvoted is no source.
	outvoted, sound := r.assemble(at(last, last, true), last), r.assemble(at(last, last, true), last)
	sound.Dir, sound.NodeID = "sound", sound.NodeID+1
	marking := outvoted.DB.(*pebble.DB).NewBatch()
	check(t, errors.Join(replica.StageCorruptMark(marking, 1, replica.AnyReplica), marking.Commit(pebble.NoSync)))
	if p := must(recovery.NewPlan(t.Context(), []recovery.Survivor{outvoted, sound}, recovery.Options{}))(t); p.Spans[0].Dir != sound.Dir || len(p.Warnings) != 1 {
		t.Errorf("a replica that is marked as corrupt: %+v", p)
	}

	older := r.assemble(map[uint64]progress{1: {1, 1, true}}, noMarks)
	older.NodeID++
	if err := must(recovery.NewPlan(t.Context(), []recovery.Survivor{outvoted, older}, recovery.Options{}))(t).Check(); !strings.Contains(fmt.Sprint(err), "is damaged") {
		t.Errorf("a marked replica that is ahead of the only other: %v", err)
	}

	groups = at(1, 1, true)
	groups[durable.MetaGroupID] = progress{1, 2, true}
	r.wantPrefix(t, "decided transactions", r.plan(drop, r.assemble(groups, 1)), 2)

	// A deposed sequencer proposed those transactions, and range 1 has passed them.
	groups[1] = progress{2, 2, true}
	deposed := r.assemble(groups, 1)
	versions, end := mvcc.VersionSpan(nil, []byte("b"))
	check(t, deposed.DB.(*pebble.DB).DeleteRange(versions, end, pebble.NoSync))
	copyRows(t, deposed.DB.(*pebble.DB), r.engines[1], versions, end, nil)
	events, end := mvcc.EventSpan(r.revisions[1]+1, r.revisions[last])
	check(t, deposed.DB.(*pebble.DB).DeleteRange(events, end, pebble.NoSync))
	r.wantPrefix(t, "void transactions", r.plan(drop, deposed), 1)

	groups = at(last, mergePhase, true)
	groups[idleRange] = progress{last, last, true}
	r.wantPrefix(t, "an unapplied merge", r.plan(drop, r.assemble(groups, mergePhase)), mergePhase)
	merged := r.assemble(at(mergePhase, mergePhase, true), mergePhase)
	merged.NodeID++
	r.wantPrefix(t, "a missed merge", r.plan(drop, r.assemble(at(1, 1, true), 1), merged), mergePhase)

	// One survivor has missed the split, and the other has only its two halves.
	groups = at(last, last, true)
	groups[splitParent] = progress{1, 1, true}
	stale := r.assemble(groups, last)
	halves := r.assemble(map[uint64]progress{splitParent: {last, last, true}, splitChild: {last, last, true}}, noMarks)
	halves.NodeID++
	if p := r.plan(drop, stale); p.Dropped == 0 || !slices.ContainsFunc(p.Spans, func(s recovery.Span) bool { return s.Limiting && s.RangeID == splitParent }) {
		t.Errorf("the plan does not show the stale range: %+v", p)
	}
	if err := r.plan(risk.Consent{}, stale).Check(); !risk.Needs(err, risk.AllowLostWrites) {
		t.Errorf("dropped changes: %v", err)
	}
	kept := r.plan(drop, stale).Revision
	for due, refused := range map[int64]bool{kept: false, kept + 1: true} {
		err := must(recovery.NewPlan(t.Context(), []recovery.Survivor{stale}, recovery.Options{Due: due}))(t).Check()
		if risk.Needs(err, risk.AllowLostWrites) != refused {
			t.Errorf("revision %d is kept and %d is due: %v", kept, due, err)
		}
	}
	r.wantPrefix(t, "overlapping ranges", r.plan(drop, stale, halves), last)

	// The stale survivor has compacted what the prefix needs.
	store := must(mvcc.Open(stale.DB.(*pebble.DB), mvcc.NoHost, mvcc.Options{}))(t)
	check(t, store.SetForgotten(r.revisions[last-1]))
	if err := r.plan(drop, stale).Check(); !risk.Needs(err, risk.KeepNewest) {
		t.Errorf("a prefix below the compacted revision: %v", err)
	}

	groups = at(last, last, true)
	delete(groups, idleRange)
	lacking := r.assemble(groups, last)
	p := r.plan(risk.Consent{AllowEmptySpans: true}, lacking)
	if lost := p.Lost(); len(lost) != 1 || lost[0].String() != `["d", end)` || p.Revision != r.revisions[last] {
		t.Errorf("lost spans %v at revision %d", lost, p.Revision)
	}

	// A span deletion that is applied and has no tombstones yet.
	store = must(mvcc.Open(lacking.DB.(*pebble.DB), mvcc.NoHost, mvcc.Options{}))(t)
	b := lacking.DB.(*pebble.DB).NewBatch()
	check(t, store.Apply(b, p.Revision+1, []mvcc.Effect{{Key: []byte("a"), Tombstone: true, Count: p.Keys}}))
	check(t, b.Commit(pebble.NoSync))
	if left := recovered(t, r.plan(risk.Consent{AllowEmptySpans: true, KeepNewest: true}, lacking)); len(left) > 0 {
		t.Errorf("%d keys outlive a pending deletion", len(left))
	}
}
