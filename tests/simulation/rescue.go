package simulation

import (
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/internal/pebblerow"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// rescueFaults are those that may go on during a range's recovery. The others need the ordinary clients.
var rescueFaults = []Feature{crashes, blackouts, plannedStops, pauses, slowDisks, slowWorkers, starvedTasks, partitions, brokenStreams, silentStreams}

// rescueSources are what an operator asks for. Unspecified means a surviving replica, if there is one.
var rescueSources = []adminpb.RecoverySource{
	adminpb.RecoverySource_RECOVERY_SOURCE_UNSPECIFIED, adminpb.RecoverySource_RECOVERY_SOURCE_UNSPECIFIED, adminpb.RecoverySource_RECOVERY_SOURCE_UNSPECIFIED,
	adminpb.RecoverySource_RECOVERY_SOURCE_BACKUP, adminpb.RecoverySource_RECOVERY_SOURCE_BACKUP, adminpb.RecoverySource_RECOVERY_SOURCE_EMPTY,
}

// rescue is a phase in which ranges lose their quorum, and an operator recovers them (R21). It follows the
// end of the recorded history, whose model knows no lost write, and has clients of its own (rescueclients.go).
type rescue struct {
	w       *world
	clients *rescueClients
	// lost are the members that are held down.
	lost []*simNode
	// backup has all keys at a revision before the loss.
	backup         []savedVersion
	backupRevision int64
	// source is what the operator asks for.
	source adminpb.RecoverySource
	// busy reports whether the operator's last command still runs. nextCommand is when another may begin.
	busy        func() bool
	nextCommand time.Duration
	// unfinished has the ranges whose recovery was ordered, and has not succeeded.
	unfinished map[uint64]bool
	lastError  error
}

// runRescue takes a cluster at rest through the phase.
func (w *world) runRescue() error {
	for _, c := range w.clients {
		c.stopWatching()
	}
	w.restsUntil = w.time.now + 24*time.Hour
	maps.DeleteFunc(w.opt.FaultWeights, func(f Feature, _ int) bool { return !slices.Contains(rescueFaults, f) })
	r := &rescue{w: w, clients: newRescueClients(w), busy: func() bool { return false }, unfinished: map[uint64]bool{}}
	r.source = rescueSources[w.rng.IntN(len(rescueSources))]
	for _, phase := range []func() error{r.prepare, r.loseQuorum, r.recoverAll, r.finish} {
		if err := phase(); err != nil {
			return fmt.Errorf("recovery of ranges without the nodes %v: %w", indexes(r.lost), errors.Join(err, r.lastError))
		}
	}
	return nil
}

// writeFor lets the clients work for up to some time.
func (r *rescue) writeFor(longest time.Duration) error {
	until := r.w.time.now + r.w.upTo(longest)
	return r.w.stepUntil("some writes", longest+time.Second, func() bool {
		r.clients.act()
		return r.w.time.now >= until
	})
}

// prepare has the clients learn the keys and write more, and takes the backup.
func (r *rescue) prepare() error {
	first, err := r.clients.list()
	if err != nil {
		return err
	}
	r.clients.adopt(first)
	if err := r.writeFor(500 * time.Millisecond); err != nil {
		return err
	}
	return r.save()
}

// loseQuorum kills two voters of a range, and perhaps the third. Before that the third may miss writes, and a split or a merge.
func (r *rescue) loseQuorum() error {
	w := r.w
	if err := w.stepUntil("a whole cluster", time.Minute, w.whole); err != nil {
		return err
	}
	s := w.sequencer().core
	key := r.clients.freshKey()
	d := s.Router.Directory().Lookup(key)
	voters := voterNodes(d)
	w.rng.Shuffle(len(voters), func(i, j int) { voters[i], voters[j] = voters[j], voters[i] })
	metaVoters := s.Meta.VoterNodes()
	if w.rng.IntN(3) > 0 {
		w.straggler = &straggler{node: w.member(voters[len(voters)-1]), desc: d}
	}
	if w.rng.IntN(3) == 0 {
		startSplit(s.Router, s.Client, key, func(*placementpb.SplitResult, error) {})
	} else if w.merger != nil {
		w.merger.askAround(w.sequencer(), d)
	}
	if err := r.writeFor(maxStraggle); err != nil {
		return err
	}
	w.straggler = nil
	spare := (len(metaVoters) - 1) / 2
	for _, id := range voters[:min(len(voters), 2+w.rng.IntN(2))] {
		if slices.Contains(metaVoters, id) {
			if spare == 0 {
				continue
			}
			spare--
		}
		r.lost = append(r.lost, w.member(id))
		if err := w.member(id).holdDown(); err != nil {
			return err
		}
	}
	return nil
}

// recoverAll runs the operator's command, under faults, until no range is lost. The lost members may return meanwhile.
func (r *rescue) recoverAll() error {
	w := r.w
	w.opt.Faults = len(w.opt.FaultWeights) > 0
	calmAt, returnAt := w.time.now+w.upTo(15*time.Second), w.time.now+w.upTo(time.Minute)
	return w.stepUntil("the recovery", 5*time.Minute, func() bool {
		if w.opt.Faults && w.time.now >= calmAt {
			w.opt.Faults = false
			w.healed()
		}
		if w.time.now >= returnAt {
			w.failedIf(r.release())
		}
		r.clients.act()
		n := w.pickServer()
		if r.busy() || w.time.now < r.nextCommand || n == nil || !n.up() || n.front().Router.Directory() == nil {
			return false
		}
		r.nextCommand = w.time.now + w.upTo(500*time.Millisecond)
		due := slices.Sorted(maps.Keys(r.unfinished))
		for _, d := range r.newestDirectory() {
			if !d.IsQuorum(func(replica *rangepb.Replica) bool { return !w.member(replica.NodeId).held }) {
				due = append(due, d.RangeId)
			}
		}
		if len(due) > 0 {
			r.command(n, due[w.rng.IntN(len(due))])
		}
		return len(due) == 0 && !w.opt.Faults && w.whole()
	})
}

// newestDirectory returns the sequencer's ranges, each with the newest replicas that any node has applied.
func (r *rescue) newestDirectory() (all []*rangepb.RangeDescriptor) {
	s := r.w.sequencer()
	if s == nil || s.core.Router.Directory() == nil {
		return nil
	}
	for _, d := range s.core.Router.Directory().All() {
		if newest := r.w.mover.newest[d.RangeId]; newest.GetReplicaSetVersion() > d.ReplicaSetVersion {
			d = newest
		}
		all = append(all, d)
	}
	return all
}

// command is `hawser range recover` through a server. The operator accepts every risk that the plan names.
func (r *rescue) command(n *simNode, rangeID uint64) {
	life, ended := n.life, false
	r.busy = func() bool { return !ended && n.life == life }
	recoverer := n.front().Recoverer()
	n.tasks.group.Go(func(t *background.Task) {
		defer func() { ended = true }()
		what := &adminpb.PlanRangeRecoveryRequest{RangeId: rangeID, Source: r.source}
		if r.source == adminpb.RecoverySource_RECOVERY_SOURCE_BACKUP {
			what.BackupRevision = r.backupRevision
		}
		plan, err := recoverer.Plan(t, what)
		if r.lastError = err; err != nil {
			if isNothingToRecover(err) {
				delete(r.unfinished, rangeID)
			}
			return
		}
		if len(plan.Risks) > 0 {
			r.clients.named = append(r.clients.named, plan)
		}
		r.unfinished[rangeID] = true
		request := &adminpb.RecoverRangeRequest{What: what, Shown: plan, AllowLostWrites: true, AllowEmptySpans: true, AllowExposedKeys: true}
		result, err := recoverer.Recover(t, request, r.savedRows(rangepb.Span{Start: plan.Start, End: plan.End}))
		if r.lastError = err; err == nil {
			delete(r.unfinished, rangeID)
			r.clients.floor = max(r.clients.floor, result.FirstRevision)
			r.count(result)
		}
	})
}

func (r *rescue) count(result *adminpb.RangeRecovery) {
	s := &r.w.sightings
	s.count(recoveredFromReplica, result.Source == adminpb.RecoverySource_RECOVERY_SOURCE_REPLICA)
	s.count(recoveredFromBackup, result.Source == adminpb.RecoverySource_RECOVERY_SOURCE_BACKUP)
	s.count(recoveredEmpty, result.Source == adminpb.RecoverySource_RECOVERY_SOURCE_EMPTY)
	s.count(recoveredOverSplit, len(result.RangeIds) > 1)
}

// release brings the lost members back with their own disks.
func (r *rescue) release() (err error) {
	for _, n := range r.lost {
		err = errors.Join(err, n.release())
	}
	return err
}

// finish checks the keys and the watchers, before and after the lost members return.
func (r *rescue) finish() error {
	w := r.w
	if err := r.writeFor(time.Second); err != nil {
		return err
	}
	if _, err := r.clients.check(); err != nil {
		return err
	}
	if err := errors.Join(r.release(), r.writeFor(2*time.Second)); err != nil {
		return err
	}
	if err := w.stepUntil("a whole cluster", time.Minute, w.whole); err != nil {
		return err
	}
	if err := w.awaitReplicaSets(); err != nil {
		return err
	}
	last, err := r.clients.check()
	if err != nil {
		return err
	}
	return errors.Join(w.awaitHoldings(last.revision), w.checker.sameReads(w))
}

// keyList is the keys at a revision, in order.
type keyList struct {
	revision int64
	kvs      []*mvccpb.KeyValue
}

// savedVersion is a key of a backup, with its row of the engine.
type savedVersion struct{ key, rowKey, row []byte }

// save takes a backup. It copies the versions from the replicas, because a list does not show their subs.
func (r *rescue) save() error {
	l, err := r.clients.list()
	if err != nil {
		return err
	}
	r.backupRevision = l.revision
	for _, kv := range l.kvs {
		var saved savedVersion
		for _, n := range r.w.remaining() {
			if saved.row == nil && !n.down {
				saved, err = n.versionOf(kv)
			}
			if err != nil {
				return err
			}
		}
		if saved.row == nil {
			return fmt.Errorf("no node has the version %v", kv)
		}
		r.backup = append(r.backup, saved)
	}
	return nil
}

// versionOf returns the zero value if the node lacks the version.
func (n *simNode) versionOf(kv *mvccpb.KeyValue) (saved savedVersion, _ error) {
	lower, upper := mvcc.VersionSpan(kv.Key, keySpan(kv.Key).End)
	err := pebblerow.Visit(n.core.DB, lower, upper, func(key, row []byte) error {
		if mvcc.IsHeadKey(key) {
			return nil
		}
		var v mvcc.Version
		err := v.DecodeRow(key, row)
		if err == nil && v.Revision == kv.ModRevision {
			saved.key = kv.Key
			saved.rowKey, saved.row = v.AppendRow(nil, nil)
		}
		return err
	})
	return saved, err
}

// savedRows returns what the command line would send of a span, a few keys at a time.
func (r *rescue) savedRows(span rangepb.Span) func() ([][]byte, error) {
	var all [][]byte
	for _, v := range r.backup {
		if span.Contains(v.key) {
			all = append(all, v.rowKey, v.row)
		}
	}
	return func() ([][]byte, error) {
		if len(all) == 0 {
			return nil, io.EOF
		}
		next := all[:min(len(all), 16)]
		all = all[len(next):]
		return next, nil
	}
}
