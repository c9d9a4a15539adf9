package simulation

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/backup/datadir"
	"github.com/hawser-kv/hawser/backup/recovery"
	"github.com/hawser-kv/hawser/cmd/node"
	"github.com/hawser-kv/hawser/internal/risk"
	"github.com/hawser-kv/hawser/placement/auth"
	"github.com/hawser-kv/hawser/placement/meta"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/range/engine"
	"github.com/hawser-kv/hawser/tests/support/history"
)

// errBadRecovery marks a recovered state that the history does not allow.
var errBadRecovery = errors.New("the recovered state is wrong")

// errNoOldDisk marks a plan that refuses the last disks of nodes as older copies.
var errNoOldDisk = errors.New("the plan finds an older copy, and there is none")

// DisasterStats counts recoveries.
type DisasterStats struct {
	// FromMajority and FromMinority recoveries built a cluster. Refused ones asked for consent.
	FromMajority, FromMinority, Refused int
	// Unproven recoveries warned of torn transactions. Uncommitted keys came from a write that the
	// original cluster went on to discard.
	Unproven, Uncommitted int
	// Shortened recoveries dropped changes to reach a consistent state.
	Shortened int
	// Exposing recoveries, and forced promotions, named users who might read keys that they never could.
	Exposing, ExposingPromotions int
	// OldDiskFound recoveries noticed an old disk in their majority, and OldDiskTrusted ones could not.
	OldDiskFound, OldDiskTrusted int
}

// disasters loses the cluster now and then: it takes the disks of some nodes as a power failure
// would leave them, and recovers a new cluster from these. The world itself goes on, so that its
// history shows which of the writes in flight were committed.
type disasters struct {
	w         *world
	recovered []*recovered
}

// recovered is the result of one disaster.
type recovered struct {
	// moment is when the cluster was lost, and watched how far the history had been delivered.
	moment, watched int64
	// majority says that the survivors are one of every group.
	survivors []int
	majority  bool
	// kept, proven and dropped are those of the plan, and revision is the new cluster's.
	kept, proven, dropped, revision int64
	kvs                             map[string]*mvccpb.KeyValue
	// lost are the spans that a rehearsal has left empty.
	lost []recovery.Span
	// users are the new cluster's, and exposed those for whom the recovery asked for consent.
	users   *auth.View
	exposed []string
	// holdings are what the survivors had applied. acceptedLoss is true if the recovery asked for consent to lose writes.
	holdings     []holding
	acceptedLoss bool
	// unacknowledged is that of the plan.
	unacknowledged []int64
	// hasOldDisk is true if a disk is from before the disaster, and foundOldDisk if the plan says so.
	hasOldDisk, foundOldDisk bool
	// trustsOldDisk is true if such a disk completes a majority unnoticed. That is a known limit, which etcd shares:
	// the disk looks like that of a node that stopped early, but lacks writes that its node has acknowledged.
	trustsOldDisk bool
}

func newDisasters(w *world) *disasters {
	d := &disasters{w: w}
	if d.later(); w.opt.Auth {
		d.startHandovers()
	}
	return d
}

// isMajority reports whether some members are sure to be a majority of every group.
func (w *world) isMajority(survivors []*simNode) bool {
	if w.operator != nil { // Replicas move, so only all nodes are.
		return len(survivors) == len(w.remaining())
	}
	holders := 0
	for _, n := range survivors {
		if n.index < w.replicas() {
			holders++
		}
	}
	outside := max(len(w.nodes)-placementpb.MaxMetaVoters, 0) // Any nodes may be those outside the meta group.
	return 2*holders > w.replicas() && 2*(len(survivors)-outside) > len(w.nodes)-outside
}

// later strikes about Options.Disasters times per run.
func (d *disasters) later() {
	w := d.w
	between := w.opt.Steps / w.opt.Disasters
	due := w.stats.Steps + 1 + w.rng.IntN(between)
	// Every other disaster waits a while for the hardest case: a lone survivor whose ranges are uneven.
	patient := w.rng.IntN(2) == 0
	var poll func()
	poll = func() {
		if !w.playing {
			return
		}
		var survivors []*simNode
		switch nodes := w.remaining(); {
		case w.stats.Steps < due || w.stats.Answered == 0:
		case patient && w.stats.Steps < due+2*between:
			if i := slices.IndexFunc(nodes, (*simNode).uneven); i >= 0 {
				survivors = nodes[i : i+1]
			}
		default:
			w.rng.Shuffle(len(nodes), func(i, j int) { nodes[i], nodes[j] = nodes[j], nodes[i] })
			survivors = nodes[:1+w.rng.IntN(len(nodes))]
		}
		if survivors == nil {
			w.time.after(w.upTo(20*time.Millisecond), poll)
			return
		}
		_, err := d.strike(survivors)
		w.failedIf(err)
		d.later()
	}
	w.time.after(0, poll)
}

// uneven reports whether one of the node's replicas has a change that another has not caught up with.
func (n *simNode) uneven() bool {
	if n.down || n.core.Router.Directory() == nil {
		return false
	}
	all := n.core.Router.Directory().All()
	resolved := func(at *simNode, d *rangepb.RangeDescriptor) int64 {
		revision, _ := at.core.Ranges.Readers.Resolved(d.RangeId)
		return revision
	}
	var newest int64
	for _, d := range all {
		newest = max(newest, resolved(n, d))
	}
	return slices.ContainsFunc(all, func(d *rangepb.RangeDescriptor) bool {
		return slices.ContainsFunc(n.w.nodes, func(other *simNode) bool {
			return !other.down && resolved(n, d) < resolved(other, d) && resolved(other, d) <= newest
		})
	})
}

// strike recovers a cluster from some nodes. It returns nil if the recovery rightly refuses or asks for consent.
func (d *disasters) strike(survivors []*simNode) (*recovered, error) {
	return d.strikeOn(vfs.NewMem(), survivors, 0)
}

func (n *simNode) copyName() string { return fmt.Sprint("node", n.index) }

// strikeOn is strike on a file system that already has the disks of the first survivors.
func (d *disasters) strikeOn(fs vfs.FS, survivors []*simNode, copied int) (*recovered, error) {
	w := d.w
	r := &recovered{moment: w.tick(), watched: w.clients[0].lastRevision()}
	var dirs []string
	holders := 0
	for i, n := range survivors {
		dir := n.copyName()
		if i >= copied {
			if err := n.copyDisk(fs, dir); err != nil {
				return nil, err
			}
		}
		if dirs, r.survivors = append(dirs, dir), append(r.survivors, n.index); n.index < w.replicas() {
			holders++
		}
	}
	r.hasOldDisk = copied > 0
	r.majority = !r.hasOldDisk && w.isMajority(survivors)
	r.noteHoldings(survivors[copied:])
	if w.operator != nil {
		holders = len(survivors)
	}
	err := r.build(fs, dirs)
	if r.foundOldDisk {
		w.stats.Disasters.OldDiskFound++
	}
	switch {
	case r.foundOldDisk && !r.hasOldDisk:
		return nil, r.wrong(errNoOldDisk)
	case risk.Refused(err) != nil && !r.majority:
		w.stats.Disasters.Refused++
		return nil, nil
	case lacksMetaReplica(err) &&
		(len(w.nodes) > placementpb.MaxMetaVoters && !r.majority || !slices.ContainsFunc(survivors, func(n *simNode) bool { return n.joined == nil })):
		return nil, nil // they are outside the meta group, or have joined and wait for their first snapshot
	case err != nil:
		return nil, fmt.Errorf("recovery from nodes %v: %w", r.survivors, err)
	case holders == 0:
		return nil, fmt.Errorf("%w: nodes %v have no replicas, and the loss was not reported", errBadRecovery, r.survivors)
	case r.trustsOldDisk:
		w.stats.Disasters.OldDiskTrusted++
	case r.majority:
		w.stats.Disasters.FromMajority++
	default:
		w.stats.Disasters.FromMinority++
	}
	if len(r.exposed) > 0 {
		w.stats.Disasters.Exposing++
	}
	if r.dropped > 0 {
		w.stats.Disasters.Shortened++
	}
	if r.proven < r.kept {
		w.stats.Disasters.Unproven++
	}
	w.note("recovered revision %d from %v", r.kept, r.survivors)
	d.recovered = append(d.recovered, r)
	return r, nil
}

func lacksMetaReplica(err error) bool {
	return err != nil && strings.Contains(err.Error(), "no directory has a usable replica of the meta group")
}

// copyDisk copies the data directory as a power failure would leave it.
func (n *simNode) copyDisk(to vfs.FS, dir string) (err error) {
	image := n.disk.mem
	if !n.down {
		if image, _, err = n.disk.crashed(n.w.rng, func() error { return n.core.DB.LogData(nil, pebble.Sync) }); err != nil {
			return err
		}
	}
	_, err = vfs.Clone(image, to, "data", dir)
	return err
}

// build creates a cluster of one node from the directories, opens it and reads its keys and users. It
// consents to a risk only when asked.
func (r *recovered) build(fs vfs.FS, dirs []string) error {
	ctx := context.Background()
	plan, err := datadir.PlanRecovery(ctx, datadir.LocalOn(fs, dirs...), recovery.Options{})
	for consent := new(risk.Consent); err == nil && r.answer(plan.Plan, consent); {
		if err = plan.Close(); err == nil {
			plan, err = datadir.PlanRecovery(ctx, datadir.LocalOn(fs, dirs...), recovery.Options{Consent: *consent})
		}
	}
	if err != nil {
		return err
	}
	target := datadir.Target{FS: fs, Dir: "new", Founder: datadir.Founder{NodeID: 1}, FreeBytes: func() (uint64, error) { return 1 << 40, nil }}
	target.BumpRevision = 1
	created, err := plan.Apply(ctx, target)
	if err = errors.Join(err, plan.Close()); err != nil {
		return err
	}
	r.kept, r.proven, r.dropped, r.revision = plan.Revision, min(plan.Proven, plan.Revision), plan.Dropped, created.Revision
	r.trustsOldDisk = r.hasOldDisk && plan.MetaCurrent
	cfg := loneConfig(engine.Config{FS: fs, Dir: target.Dir, MustExist: true, CacheBytes: 32 << 20, MemTableBytes: 4 << 20})
	cfg.MVCC.RecentBytes = 256 << 10
	core, err := node.OpenCore(cfg)
	if err != nil {
		return err
	}
	kvs, err := stateAt(core.MVCC, math.MaxInt64)
	r.kvs = map[string]*mvccpb.KeyValue{}
	for _, kv := range kvs {
		r.kvs[string(kv.Key)] = kv
	}
	state, metaErr := meta.Load(core.DB)
	if metaErr == nil {
		r.users = auth.NewView(state.Auth())
	}
	core.Router.Stop()
	core.Store.Stop()
	core.Client.Stop()
	return errors.Join(err, metaErr, core.Close())
}

// finish loses the cluster once more, at rest, and compares all recoveries with the history.
func (d *disasters) finish() error {
	if d == nil {
		return nil
	}
	w := d.w
	stored := w.time.now + 3*tickInterval
	if err := w.quiesce(func() bool { return w.time.now >= stored }); err != nil {
		return err
	}
	// One node with all ranges must be enough now. Only its marks tell it that its idle ranges do not lag.
	survivors := w.remaining()
	if w.operator == nil {
		survivors = survivors[w.rng.IntN(w.replicas()):][:1]
		if s := w.sequencer(); s != nil && !s.knowsAsMetaVoter(survivors[0]) {
			survivors = append(survivors, s)
		}
	}
	for _, n := range survivors {
		if err := n.core.DB.LogData(nil, pebble.Sync); err != nil {
			return err
		}
	}
	last, err := d.strike(survivors)
	if err != nil {
		return err
	}
	var changedAt int64
	if truth := w.run.Truth; len(truth) > 0 {
		changedAt = truth[len(truth)-1].Kv.ModRevision
	}
	if last == nil || last.proven < changedAt || len(last.exposed) > 0 || last.acceptedLoss {
		return fmt.Errorf("%w: the nodes %v are at rest at revision %d, but cannot prove that: %+v", errBadRecovery, indexes(survivors), changedAt, last)
	}
	for _, r := range d.recovered {
		if err := errors.Join(r.check(w), d.checkReaders(r)); err != nil {
			return r.wrong(err)
		}
	}
	return nil
}

// wrong names the recovery in the error of a check.
func (r *recovered) wrong(err error) error {
	return fmt.Errorf("%w: nodes %v at moment %d keep revision %d and prove %d: %w", errBadRecovery, r.survivors, r.moment, r.kept, r.proven, err)
}

// check requires every key outside the lost spans to be as in the history at the kept revision or, if less is proven, at
// some revision in between. A majority must have kept every write that a client knew of. It may lack
// another one as a whole, since the original cluster may have committed that after the disaster.
// With an old disk in the majority, each key must still be at least as new as on the other disks.
func (r *recovered) check(w *world) error {
	run := &w.run
	if r.foundOldDisk && !r.hasOldDisk {
		return errNoOldDisk
	}
	if err := errors.Join(r.checkHoldings(run.Truth), r.checkUnacknowledged(run.Ops)); err != nil {
		return err
	}
	known, present := map[int64]bool{}, map[int64]bool{}
	for _, op := range run.Ops {
		if op.Outcome != history.OK || op.Return > r.moment {
			continue
		}
		if r.majority && revisionOf(op) >= r.revision {
			return fmt.Errorf("the new cluster starts at revision %d, which a client has seen: %v", r.revision, op)
		}
		if changed(op.Answer) {
			known[revisionOf(op)] = true
		}
	}
	for _, kv := range r.kvs { // in any order: it fills a set
		present[kv.ModRevision] = true
	}
	// Where replicas or votes move, any nodes may be a majority.
	minority := !r.majority && w.operator == nil && len(w.nodes) <= placementpb.MaxMetaVoters
	// A voter that has missed several splits and merges may have dropped keys, so even a majority may have to ask.
	mustKeepAll := r.majority && !(r.acceptedLoss && w.opt.Merges)
	// atProven has the last event of each key that must be there. matched keys have a later one.
	atProven, matched, used := map[string]history.Event{}, map[string]bool{}, map[int64]bool{}
	for _, e := range run.Truth {
		key, rev := string(e.Kv.Key), e.Kv.ModRevision
		used[rev] = true
		switch seen := known[rev] || rev <= r.watched; {
		case mustKeepAll && seen && rev > r.proven:
			return fmt.Errorf("a write that a client has seen is lost: %v", e)
		case rev <= r.proven && (minority || seen || present[rev]) && (!r.trustsOldDisk || r.holderOf(e) != nil):
			atProven[key], matched[key] = e, false
		case rev <= r.kept && proto.Equal(r.kvs[key], liveAfter(e)):
			matched[key] = true
		}
	}
	for key := range r.kvs {
		if _, ok := atProven[key]; !ok {
			atProven[key] = history.Event{Delete: true, Kv: &mvccpb.KeyValue{ModRevision: 1}}
		}
	}
	for key, e := range atProven { // in any order: all must pass
		switch got := r.kvs[key]; {
		case r.isLost([]byte(key)):
		case matched[key], proto.Equal(got, liveAfter(e)):
		case r.uncommitted(w, []byte(key), e.Kv, used):
			w.stats.Disasters.Uncommitted++
		default:
			return fmt.Errorf("key %q is {%v}, and the history has %v", key, got, e)
		}
	}
	return nil
}

// isLost reports whether a key lies in a span that the recovery has left empty.
func (r *recovered) isLost(key []byte) bool {
	return slices.ContainsFunc(r.lost, func(s recovery.Span) bool { return s.Contains(key) })
}

// checkReaders requires that only the users whom the recovery has named can read more than they ever could.
// An old disk in the majority can hide a change of the users.
func (d *disasters) checkReaders(r *recovered) error {
	if r.trustsOldDisk {
		return nil
	}
	for _, key := range slices.Sorted(maps.Keys(r.kvs)) {
		kv, truth, replaced := r.kvs[key], d.w.run.Truth, int64(math.MaxInt64)
		if i := slices.IndexFunc(truth, func(e history.Event) bool { return e.Kv.ModRevision > kv.ModRevision && string(e.Kv.Key) == key }); i >= 0 {
			replaced = truth[i].Kv.ModRevision
		}
		if err := d.w.authority.record.checkCopy(r.users, kv, replaced, func(user string) bool { return slices.Contains(r.exposed, user) }); err != nil {
			return err
		}
	}
	return nil
}

// uncommitted reports whether a recovered key comes from the end of a log that the original cluster
// discarded. The write then follows the key's last version, has a revision that the history skips,
// and belongs to a request that was not answered within the kept revisions.
func (r *recovered) uncommitted(w *world, key []byte, last *mvccpb.KeyValue, used map[int64]bool) bool {
	got, skipped := r.kvs[string(key)], false
	for rev := max(last.ModRevision+1, got.GetModRevision()); rev <= min(r.kept, cmp.Or(got.GetModRevision(), r.kept)) && !skipped; rev++ {
		skipped = !used[rev]
	}
	if !skipped {
		return false
	}
	if got == nil && last.Lease != 0 || isGuestKey(key) && max(last.ModRevision, got.GetModRevision()) <= w.run.ImportedThrough {
		return true // Neither the end of a lease nor an import is a request of the history.
	}
	return slices.ContainsFunc(w.run.Ops, func(op *history.Op) bool {
		if op.Call > r.moment || op.Outcome == history.OK && revisionOf(op) <= r.kept {
			return false
		}
		puts, deletes := []*pb.PutRequest{op.Put}, []*pb.DeleteRangeRequest{op.Delete}
		for _, part := range slices.Concat(op.Txn.GetSuccess(), op.Txn.GetFailure()) {
			puts, deletes = append(puts, part.GetRequestPut()), append(deletes, part.GetRequestDeleteRange())
		}
		if got != nil {
			return slices.ContainsFunc(puts, func(p *pb.PutRequest) bool {
				return bytes.Equal(p.GetKey(), key) && bytes.Equal(p.GetValue(), got.Value)
			})
		}
		return slices.ContainsFunc(deletes, func(x *pb.DeleteRangeRequest) bool {
			return bytes.Equal(x.GetKey(), key) || bytes.Compare(x.GetKey(), key) < 0 && bytes.Compare(key, x.GetRangeEnd()) < 0
		})
	})
}

// changed reports whether an answer is that of a request which made a revision.
func changed(answer proto.Message) bool {
	switch a := answer.(type) {
	case *pb.PutResponse:
		return true
	case *pb.DeleteRangeResponse:
		return a.Deleted > 0
	case *pb.TxnResponse:
		return slices.ContainsFunc(a.Responses, func(r *pb.ResponseOp) bool {
			return r.GetResponsePut() != nil || r.GetResponseDeleteRange().GetDeleted() > 0
		})
	}
	return false
}

func liveAfter(e history.Event) *mvccpb.KeyValue {
	if e.Delete {
		return nil
	}
	return e.Kv
}

func revisionOf(op *history.Op) int64 {
	return op.Answer.(interface{ GetHeader() *pb.ResponseHeader }).GetHeader().GetRevision()
}
