package simulation

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/hawser-kv/hawser/follow"
	"github.com/hawser-kv/hawser/follow/load"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/tests/support/history"
)

// followEvent is something that happens in a world that follows a source.
type followEvent int

const (
	reload followEvent = iota
	interruptedLoad
	replayedBacklog
	revisionInParts
	lostCall
	readWhileFollowing
	writeWhileFollowing
	splitWhileFollowing
	mergeWhileFollowing
	moveWhileFollowing
	stoppedFollowing
	failoverInPromotion
	failedPromotion
	releasedFence
	plainPromotion
	promotionUnderFaults
	forcedPromotion
	keptLease
	ownFence
	restoredSource
	followEvents
)

func (e followEvent) String() string {
	return [...]string{
		"reload", "interrupted load", "backlog from a snapshot", "revision in parts", "lost or late message of the source", "read while following",
		"write rejected while following", "split while following", "merge while following", "move while following", "stop and resume",
		"failover during a promotion", "failed promotion", "released fence", "promotion", "promotion under faults", "forced promotion",
		"lease kept by a promotion", "fence of the promoted cluster", "restored source",
	}[e]
}

// followCounts counts each followEvent.
type followCounts [followEvents]int

// following checks a world that follows a source. Until the promotion, the source's history takes the
// place of the watch that gives the truth. followscript.go is its operator.
type following struct {
	w      *world
	source *source
	// started is set once the cluster is known to be read-only. Until then clients only split.
	started bool
	// state is the newest that a node has had, and revision the highest.
	state    *placementpb.FollowState
	revision int64
	// promotion is nil until one has succeeded.
	promotion *adminpb.FollowPromotion
	// lastWrite is the highest revision that the cluster has acknowledged.
	lastWrite int64
	// doomed means that the source gets lost, before a promotion or during one.
	doomed bool
	// snapshots counts those that the source has sent, and leases are the IDs that the follower has
	// listed since the last.
	snapshots int
	leases    []int64
	// ranges are those that any node has known.
	ranges map[uint64]bool
	// merges and moves are the world's counts at the last step.
	merges, moves int
	// served has the pairs of an auth revision and a revision that checkServed has seen.
	served map[[2]int64]bool
	// refusal names the users to whom the operator has agreed to expose keys.
	refusal string
}

func newFollowing(w *world) *following {
	f := &following{w: w, ranges: map[uint64]bool{}, served: map[[2]int64]bool{}}
	w.following = f
	f.source = newSource(w, f, sourceKind{hasUsers: w.opt.Auth, hasTenants: w.opt.Tenants, tenant: w.opt.TenantSource})
	w.time.after(0, f.listLeases)
	w.time.after(0, f.pace)
	return f
}

// pace keeps the steps of time short while there is one member. It sends no messages, so each of
// its rounds and fsyncs would otherwise last until the next tick, and the source would outrun it.
func (f *following) pace() {
	pause := time.Second
	if len(f.w.remaining()) == 1 {
		pause = 4 * time.Millisecond
	}
	if f.copying() {
		f.w.time.after(pause, f.pace)
	}
}

// followOptions starts no follower in a world without a source.
func (w *world) followOptions(n *simNode) follow.Options {
	if !w.opt.Follow && !w.opt.LiveMove {
		return follow.Options{NoTasks: true}
	}
	batchBytes := []int{4000, 16_000, 0}[w.opt.Seed%3]
	if w.opt.LargeValues {
		batchBytes *= 8
	}
	return follow.Options{
		Dial: func(to *adminpb.FollowSource) (follow.Source, error) {
			if slices.Contains(to.Endpoints, guestName) {
				return &sourceConn{source: w.guest.arrival.source.serving(), n: n}, nil
			}
			return &sourceConn{source: w.following.source.serving(), n: n}, nil
		},
		Load:     load.Options{BatchBytes: batchBytes},
		PageKeys: 8, WatchRevisions: 4,
		BatchChanges: w.batchChanges(),
	}
}

// With tinyBatchChanges, deletes of a few keys become span deletions. A follower may then be no faster than its source.
const tinyBatchChanges = 12

// followerSlowdown is the factor by which a timed stage gets more time, and its source acts less often.
func (w *world) followerSlowdown() time.Duration {
	if w.following != nil && w.batchChanges() == tinyBatchChanges {
		return 4
	}
	return 1
}

// batchChanges returns the follower's limit of the changes in a batch, or 0 for the product's.
func (w *world) batchChanges() int { return []int{tinyBatchChanges, 64, 0}[w.opt.Seed/3%3] }

// compactorBatch is how many versions a step of a compaction removes. A source writes far more than clients do.
func (w *world) compactorBatch() int {
	if w.following != nil || w.opt.TenantMoves {
		return 100
	}
	return 7
}

// copying reports whether the source still decides the history.
func (f *following) copying() bool { return f != nil && f.promotion == nil }

// observe looks at the nodes' copies of the state.
func (f *following) observe() {
	if !f.copying() {
		return
	}
	w := f.w
	if f.state.GetMode() == placementpb.FollowMode_FOLLOW_MODE_FOLLOWING {
		w.stats.Following[mergeWhileFollowing] += w.stats.Merges - f.merges
		w.stats.Following[moveWhileFollowing] += w.stats.Moves[learnerPromoted] - f.moves
	}
	f.merges, f.moves = w.stats.Merges, w.stats.Moves[learnerPromoted]
	for _, n := range w.nodes {
		if n.down || n.core.Router.Directory() == nil {
			continue
		}
		if state := n.core.Follow.State(); state.GetVersion() > f.state.GetVersion() {
			if f.changed(state); f.promotion != nil {
				f.source.checkReaders(n.core.Auth.View(), f.promotion.Revision, func(user string) bool { return strings.Contains(f.refusal, strconv.Quote(user)) })
				return
			}
		}
		f.checkServed(n)
		f.revision = max(f.revision, n.core.Router.LocalRevision())
		f.source.checkKept(f.revision)
		// The clients choose their revisions by the truth. The copy of a fenced tenant can pass the
		// promotion's revision, and they must not compact what the truth will watch from there.
		if !f.source.tenant || !f.source.fenced() {
			w.clients[0].watches[0].next = f.revision + 1
		}
		for _, d := range n.core.Router.Directory().All() {
			if !f.ranges[d.RangeId] && f.state.GetMode() == placementpb.FollowMode_FOLLOW_MODE_FOLLOWING {
				w.stats.Following[splitWhileFollowing]++
			}
			f.ranges[d.RangeId] = true
		}
	}
}

func (f *following) changed(state *placementpb.FollowState) {
	const loading, promoting = placementpb.FollowMode_FOLLOW_MODE_LOADING, placementpb.FollowMode_FOLLOW_MODE_PROMOTING
	w, old, record := f.w, f.state, follow.RecordOf(state)
	f.state, f.started = state, true
	w.note("follow state %d: %v", state.Version, state.Mode)
	switch takenOver := state.Writer != old.GetWriter() && state.Writer != 0; {
	case record.Halted != "" && f.source.restore == nil:
		w.failed(fmt.Errorf("the follower has halted: %s", record.Halted))
	case state.Mode == placementpb.FollowMode_FOLLOW_MODE_NONE:
		f.promoted(record.Promotion)
	case state.Mode == loading && follow.RecordOf(old).Loaded:
		w.stats.Following[reload]++
	case takenOver && state.IncompleteUntil != 0:
		w.stats.Following[interruptedLoad]++
	case takenOver && state.Mode == promoting:
		w.stats.Following[failoverInPromotion]++
	}
}

// promoted hands the history and the leases over to the world's own checks.
func (f *following) promoted(p *adminpb.FollowPromotion) {
	w, s := f.w, f.source
	if p.GetStep() != adminpb.FollowPromotion_STEP_DONE {
		w.failed(fmt.Errorf("the follower has become writable without a promotion: %v", p))
		return
	}
	f.promotion, w.authority.on = p, w.opt.Auth
	f.copyTruth(p.Revision)
	truth := w.clients[0].watches[0]
	truth.From = max(p.Revision, f.state.BumpedTo) + 1
	if truth.From < truth.next {
		w.failed(fmt.Errorf("the truth begins at %d, but clients may have compacted at %d", truth.From, truth.next-1))
	}
	truth.next, truth.over = truth.From, false
	for id := int64(firstSourceLease + 1); id <= s.lastLease; id++ {
		w.run.Leases[id] = true
	}
	if p.Forced {
		w.stats.Following[forcedPromotion]++
		f.revokeCopied()
		return
	}
	if w.stats.Following[plainPromotion]++; w.opt.Faults {
		w.stats.Following[promotionUnderFaults]++
	}
	if lost := s.history[s.from(p.Revision+1):]; len(lost) > 0 {
		w.failed(fmt.Errorf("the promotion at revision %d has lost an acknowledged write: %v", p.Revision, eventOf(lost[0])))
	}
	for _, l := range s.ttls(s.leaseIDs()) {
		w.leases.known = append(w.leases.known, &simLease{id: l.ID, until: s.fencedAt + lasting(l.TTL), renewed: w.time.now + time.Duration(l.TTL)*time.Second})
		f.checkLease(w.leases.known[len(w.leases.known)-1], l.TTL)
	}
}

// copyTruth begins the truth with the source's history up to a revision.
func (f *following) copyTruth(revision int64) {
	w := f.w
	w.run.Copied = revision
	for _, v := range f.source.history[:f.source.from(revision+1)] {
		e := history.Event{Delete: v.Tombstone, Kv: eventOf(v).Kv, Origin: v.Origin}
		w.run.Truth = append(w.run.Truth, e)
		w.leases.changed(e, w.time.now)
	}
}

// explain adds to the error of a run that has ended early what its clients have seen amiss.
func (f *following) explain(err error) error {
	if !f.copying() || err == nil {
		return err
	}
	w := f.w
	f.copyTruth(f.source.revision)
	w.run.Revision = f.source.revision
	for _, c := range w.clients {
		for _, wt := range c.watches {
			if wt.From > 0 {
				w.run.Watches = append(w.run.Watches, wt.Watch)
			}
		}
	}
	return errors.Join(append(history.Check(&w.run), err)...)
}

// sameAsSource compares a replica's keys with the source's. Below the source's compacted revision, a load
// may have written placeholders.
func (f *following) sameAsSource(kvs []*mvccpb.KeyValue, span rangepb.Span, revision int64) error {
	if !f.copying() || revision < f.source.compacted || revision > f.source.revision {
		return nil
	}
	return sameState(kvs, slices.DeleteFunc(f.source.at(revision), func(kv *mvccpb.KeyValue) bool { return !span.Contains(kv.Key) }))
}

// sourceWrote and followerWrote check that only one side accepts writes.
func (f *following) sourceWrote() {
	if f.promotion != nil {
		f.w.failed(fmt.Errorf("two writers: the source has written revision %d after the promotion at %d", f.source.revision, f.promotion.Revision))
	}
}

func (f *following) followerWrote(op *history.Op, revision int64) {
	if f == nil {
		return
	}
	if f.lastWrite = max(f.lastWrite, revision); !f.source.fenced() && !f.source.gone {
		f.w.failed(fmt.Errorf("two writers: the source has no fence, and the follower has accepted %v", op))
	}
}

// snapshotTaken forgets the leases, because the snapshot of a member that lags may lack some.
func (f *following) snapshotTaken() {
	f.snapshots, f.leases = f.snapshots+1, nil
	if f.state.GetMode() == placementpb.FollowMode_FOLLOW_MODE_FOLLOWING && f.source.compacted <= f.revision {
		f.w.stats.Following[replayedBacklog]++
	}
}

// listLeases keeps checking that the follower loses no lease that lives at the source.
func (f *following) listLeases() {
	w := f.w
	if f.promotion != nil || f.source.gone {
		return
	}
	w.time.after(w.upTo(time.Second), f.listLeases)
	n := w.pick()
	if n == nil || !n.up() {
		return
	}
	life, snapshots, known := n.life, f.snapshots, f.leases
	n.core.Client.ListLeases(func(listed *placementpb.LeaseListed, err error) {
		// Once the source is fenced or gone, the follower may be promoted and expire them.
		if err != nil || listed.Refused || n.life != life || f.snapshots != snapshots || f.source.fenced() || f.source.gone {
			return
		}
		for _, l := range f.source.ttls(known) {
			if !slices.Contains(listed.Leases, l.ID) {
				w.failed(fmt.Errorf("the follower has lost lease %d, which lives at the source", l.ID))
			}
		}
		if !f.loading() {
			f.leases = slices.Clone(listed.Leases)
		}
	})
}

func (f *following) loading() bool {
	record := follow.RecordOf(f.state)
	return !record.Loaded || record.Report.Load != nil || len(f.source.streams) == 0
}

// checkLease checks that a promotion has kept one of the source's leases.
func (f *following) checkLease(l *simLease, ttl int64) {
	w := f.w
	n := w.pick()
	if n == nil {
		return
	}
	life := n.life
	n.after(0, func() {
		n.core.Client.QueryLease(l.id, func(a *placementpb.LeaseAnswer, err error) {
			switch {
			case err != nil || n.life != life || l.revoked || w.time.now >= l.until:
			case a.Reason == placementpb.RefusalReason_REFUSAL_REASON_LEASE_NOT_FOUND, !a.Refused && a.Granted != ttl:
				w.failed(fmt.Errorf("the source's lease %d of %d s is %v after the promotion", l.id, ttl, a))
			case !a.Refused:
				w.stats.Following[keptLease]++
			}
		})
	})
}

// revokeCopied ends the source's leases that have keys. After a forced promotion, those whose TTL was
// not yet known would outlast the run.
func (f *following) revokeCopied() {
	w := f.w
	w.time.after(2*leaseTTL*time.Second, func() {
		ids := slices.Compact(slices.Sorted(maps.Values(w.leases.attached)))
		if ids = slices.DeleteFunc(ids, func(id int64) bool { return id <= firstSourceLease || id > f.source.lastLease }); len(ids) == 0 {
			return
		}
		if n := w.pick(); n != nil && n.up() {
			for _, id := range ids {
				n.core.Router.StartRevoke(placementpb.Unchecked, id, func(f func()) { f() }, func(error) {})
			}
		}
		f.revokeCopied()
	})
}

// calling may bring a fault while a node calls the source during a promotion. A paused node goes on
// with its step after another has taken over.
func (f *following) calling(n *simNode) {
	w := f.w
	switch {
	case n.proxy != nil || f.state.GetMode() != placementpb.FollowMode_FOLLOW_MODE_PROMOTING:
	case f.doomed:
		f.source.gone = f.source.gone || w.rng.IntN(4) == 0
	case w.opt.Faults && w.rng.IntN(promotionFaultOdds) == 0:
		f.source.disturb(n, w.rng.IntN(5))
	}
}

// The faults of a call to the source. Any higher number is an outage of the source.
const callerCrash, callerPause, callerDeposal = 0, 1, 2

func (s *source) disturb(n *simNode, fault int) {
	switch w := s.w; fault {
	case callerCrash:
		w.time.after(0, func() { // the node is in the middle of its task
			if victim := []*simNode{n, w.sequencer()}[w.rng.IntN(2)]; victim != nil && !victim.down && victim.core != nil && w.opt.Faults {
				w.stats.Crashes++
				w.failedIf(victim.crash())
			}
		})
	case callerPause:
		w.stats.Pauses++
		n.pausedUntil = w.time.now + w.upTo(maxPause)
	case callerDeposal:
		w.time.after(0, w.moveSequencer)
	default:
		s.outageEnds = w.time.now + w.upTo(sourceTimeout)
	}
}

// promotionFaultOdds: one of so many calls of a promotion brings a fault. It makes about eight.
const promotionFaultOdds = 6

// serving returns a context that ends when a node must stop serving what it has read, as its gate says.
func (n *simNode) serving() context.Context {
	// With an ended context, the gate does not pace a client that reconnects.
	ended, cancel := context.WithCancel(context.Background())
	cancel()
	return n.front().Standby.Watch(ended)
}

// finish checks that all nodes have the source's users, unless the world has changed them since.
func (f *following) finish() error {
	if f == nil || f.promotion.Forced || f.w.opt.Auth {
		return nil
	}
	for _, n := range f.w.remaining() {
		if have, want := n.core.Auth.View().String(), f.source.auth.String(); have != want {
			return fmt.Errorf("node %d has the users %q, and the source %q", n.index, have, want)
		}
	}
	return nil
}
