// Package replica is one replica of a range: it evaluates writes on the range's
// newest state, gets revisions for them from the sequencer, puts their effects
// into the range's Raft log and applies them (revisions.md R3, R4, R5, R7, R10,
// R11). It is a state machine that the store drives: no goroutine, no clock, no
// network. It does not know etcd's API beyond mvcc's requests, and never answers
// a client with a state that may not be committed.
//
// flow*.go tells the leaders which writes a full link can carry, and clip.go describes a replica that has given
// up keys before their split. A leader must never evaluate on the state of another term.
package replica

import (
	"cmp"
	"errors"
	"fmt"

	"github.com/hawser-kv/hawser/internal/capacity/shortage"
	"github.com/hawser-kv/hawser/range/store"

	"github.com/cockroachdb/pebble/v2"
	"go.etcd.io/raft/v3/raftpb"
	"go.uber.org/zap"
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/internal/deposit"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/range/raftgroup"
	"github.com/hawser-kv/hawser/range/raftlog"
)

// Replica is one replica of a range. It connects its parts: the Raft group, the applier,
// which is the group's state machine, the leader, which proposes to it, and the readers, who
// see what is applied. The shard's worker owns it.
type Replica struct {
	cfg     *Env
	rangeID uint64
	log     *zap.Logger
	group   *raftgroup.Group
	raft    *raftgroup.Driver
	applier *applier
	leader  *leader
	read    *readState
	failed  error
	// reload: a snapshot was put in the place of the rows, or should have been; or Stop came.
	reload bool
	// poll is the sequencer's newest unanswered merge poll.
	poll *placementpb.FromSequencer
	// fencePoll is its newest unanswered fence poll.
	fencePoll *placementpb.FromSequencer
}

// New starts the replica of a range from its rows. Errors: ErrNoReplica;
// ErrCorrupt or raftlog.ErrCorrupt if it cannot be served.
func New(cfg *Env, rangeID uint64) (*Replica, error) {
	saved, err := Load(cfg.DB, rangeID)
	if err != nil {
		return nil, err
	}
	read, err := cfg.Readers.state(rangeID)
	if err != nil {
		return nil, err
	}
	// Others notice a new descriptor by its address, and then walk all ranges. A wake must not cause that.
	if published := read.desc.Load(); proto.Equal(published, saved.Descriptor) {
		saved.Descriptor = published
	}
	id := saved.Descriptor.ReplicaOn(cfg.NodeID).GetReplicaId()
	if id == 0 && saved.Descriptor.NextReplicaId != 0 {
		return nil, fmt.Errorf("range %d: %w", rangeID, ErrRemoved) // it applied its own removal
	}
	if id == 0 {
		return nil, fmt.Errorf("%w: range %d: descriptor %v has no replica on node %x", ErrCorrupt, rangeID, saved.Descriptor, cfg.NodeID)
	}
	r := &Replica{cfg: cfg, rangeID: rangeID, log: cfg.Logger.With(zap.Uint64("range", rangeID), zap.Uint64("replica", id)), read: read}
	unreadable := func(err error) (*Replica, error) {
		if !shortage.Is(err) { // after which another attempt may find it good
			read.fail()
		}
		return nil, fmt.Errorf("replica of range %d: %w", rangeID, err)
	}
	raftLog, err := raftlog.Load(cfg.DB, rangeID)
	if err != nil {
		return unreadable(err)
	}
	_, term := raftLog.Applied()
	r.applier = newApplier(cfg, r.log, saved, term)
	if err := r.applier.ensureBoundaries(saved.Descriptor); err != nil {
		return nil, err
	}
	if err := r.applier.loadDeposits(); err != nil {
		return unreadable(err)
	}
	if r.group, err = cfg.newGroup(raftLog, id, r.applier, r.prefers); err != nil {
		return unreadable(err)
	}
	r.raft = raftgroup.NewDriver(r.group, cfg.Carrier)
	r.leader = newLeader(cfg, rangeID, r.log, r.group, r.applier)
	r.leader.sleep.fresh = true
	return r, nil
}

// String says which range, what it has applied and whether it leads.
func (r *Replica) String() string { return r.leader.String() }

// Handle takes one item of the inbox: *Write, *Latch, *Unlatch, *deposit.Request, Nudge, Wake, Unreachable, NodeGone,
// Damage, SessionChanged, *AskStatus, *placementpb.FromSequencer, *raftpb.Message, raftgroup.Received,
// raftgroup.Sent, Replaced, Stop, Unblock or Begun.
func (r *Replica) Handle(ev any) {
	if r.failed != nil {
		store.Refuse(ev, r.failed)
		return
	}
	r.leader.sleep.came()
	switch ev := ev.(type) {
	case *Write:
		r.leader.handleWrite(ev)
	case *Latch:
		r.leader.handleLatch(ev)
	case *Unlatch:
		r.leader.handleUnlatch(ev)
	case *deposit.Request:
		r.leader.handleDeposit(ev, false)
	case *Transfer:
		r.leader.askTransfer(ev)
	case Nudge:
		r.leader.handleNudge()
	case Wake:
		r.leader.needForWrite()
		r.leader.sleep.wanted = true
	case Unreachable:
		r.check(r.group.ReportUnreachable(ev.ReplicaID))
	case NodeGone:
		r.NodeGone(ev)
	case Damage:
		r.check(fmt.Errorf("%w: found by a reader: %w", ErrCorrupt, ev.Err))
	case Replaced:
		r.leader.wake()                                   // others have woken it, or somebody waits for it
		r.reload = r.reload || r.group.Restoring() != nil // else it was loaded meanwhile
	case Stop:
		r.reload = true
		ev.Heard(nil)
	case Begun:
		r.leader.need() // somebody waits for it
	case SessionChanged: // Flush looks at the session
	case *AskStatus:
		ev.Done(r.Status(), nil)
	case *placementpb.FromSequencer:
		switch {
		case ev.GetMergePoll() != nil:
			r.takeMergePoll(ev)
		case ev.GetFencePoll() != nil:
			r.takeFencePoll(ev)
		default:
			r.leader.handleSequencer(ev)
		}
	case Unblock:
		r.group.Unblock()
	case *raftpb.Message, raftgroup.Received, raftgroup.Sent:
		if m, ok := ev.(*raftpb.Message); ok && r.leader.sleep.asleep {
			r.leader.election.replaceStaleCandidate(m, r.leader.tick)
		}
		if m, ok := ev.(*raftpb.Message); !ok || raftgroup.Wakes(m) {
			r.leader.wake() // another replica has woken the group
		}
		if m, ok := ev.(*raftpb.Message); ok && !r.leader.hold.throttle.receive(m) {
			break
		}
		if err := r.raft.Handle(ev); err != nil {
			r.log.Debug("raft message dropped", zap.Error(err))
		}
	default:
		panic(fmt.Sprintf("replica: range %d: inbox item %T", r.rangeID, ev))
	}
	r.check(r.leader.fault)
}

// NodeGone takes the word that a node is gone, or back, also before anything else comes.
func (r *Replica) NodeGone(ev NodeGone) {
	r.leader.election.nodeGone(ev)
	if id := r.leader.election.replicaOn(ev.NodeID); id != 0 {
		r.check(r.group.ReplicaGone(id, !ev.Back))
	}
}

// Flush does what items, ticks and durable batches since the last Flush ask
// for, staging into b, the batch of the round.
func (r *Replica) Flush(b *pebble.Batch, round Round) {
	if r.reload && r.failed == nil {
		round.Reload()
		return
	}
	round = r.leader.hold.throttle.reporting(round)
	if r.check(r.raft.Begin(round)) {
		r.leader.beforeRaft(round)
		r.raft.SetHeldBack(r.leader.disk.heldBack)
		r.advance(b, round)
	}
	if r.check(r.leader.fault) {
		r.leader.afterRaft()
		r.answerMergePoll(b, round)
		r.answerFencePoll()
	}
	if !r.check(r.leader.fault) {
		r.read.noLeader()
		round.Fail(r.failed)
		return
	}
	if r.group.HasReady() {
		round.Again()
	}
	if r.leader.mayUnload() {
		r.read.noLeader()
		round.Unload()
		return
	}
	r.read.leader.Store(r.group.Leader())
	r.read.ledIn.Store(r.leader.term)
	r.group.SetCrowded(r.cfg.Worker.Crowded(r.rangeID))
	round.Doze(max(r.leader.dozeTicks(), r.group.QuietTicks()))
}

// advance gives raft its turn.
func (r *Replica) advance(b *pebble.Batch, round Round) {
	began := r.leader.proposals.stamp()
	work, err := r.raft.Advance(b, round)
	if err != nil {
		r.check(err)
		if !damaged(err) {
			round.FailStore(err)
		}
		return
	}
	if !work.Applied {
		return
	}
	o := r.applier.takeOutcome()
	if o.needSync {
		round.NeedSync()
	}
	a, err := r.leader.proposals.match(o.entries)
	if !r.check(err) {
		return
	}
	a.applying(began)
	staged := &struct {
		outcome
		answers
	}{o, a} // one allocation for both
	round.OnCommitted(func() {
		r.group.BatchCommitted()
		r.committed(&staged.outcome, &staged.answers)
	})
	round.Again()
}

// committed runs when the batch with applied entries is visible: it publishes,
// tells the watchers, and answers.
func (r *Replica) committed(o *outcome, a *answers) {
	before := r.applier.visible
	if r.failed != nil || !r.check(r.applier.committed(o)) {
		return
	}
	for i := range o.began {
		y := &o.began[i]
		r.cfg.Readers.begin(y.Descriptor.RangeId, y)
	}
	merged := o.merged()
	if len(merged) > 0 {
		r.cfg.Readers.publishMerge(r.read, o.state, merged)
	} else {
		r.read.publish(o.state.desc, o.state.resolved)
	}
	o.tell(r.cfg.Events, before)
	for _, y := range o.began {
		r.cfg.Began(y.Descriptor)
	}
	for _, id := range merged {
		r.cfg.Merges.Merged(r.rangeID, id)
	}
	r.leader.say(a)
}

// damaged tells a fault of this replica's data, after which others go on, from
// one of the engine.
func damaged(err error) bool {
	return errors.Is(err, ErrCorrupt) || errors.Is(err, raftlog.ErrCorrupt)
}

// check stops the replica at its first error: it serves nothing any more, and the store closes it. It reports
// whether the replica still runs.
func (r *Replica) check(err error) bool {
	if err != nil && r.failed == nil {
		r.log.Error("replica failed", zap.Stringer("state", r), zap.Error(err))
		r.failed = fmt.Errorf("%w: range %d: %w", ErrFailed, r.rangeID, err)
		r.read.fail()
	}
	return r.failed == nil
}

// Tick says that one heartbeat interval has passed. The carrier hears if writes wait for a snapshot.
func (r *Replica) Tick() {
	if r.failed != nil || !r.check(r.group.Tick()) {
		return
	}
	r.leader.timePassed()
	if r.leader.requests.live.count > 0 && r.group.AwaitsSnapshot() {
		r.cfg.Carrier.Demand(r.rangeID)
	}
}

// WantsTicks reports that time matters to the replica: it is awake, or others are not
// asleep yet.
func (r *Replica) WantsTicks() bool { return !r.leader.mayUnload() && r.failed == nil }

// Close answers everything that the replica holds: with err, or with
// ErrUnknownFate what is proposed. err nil: it was put to sleep and holds
// nothing.
func (r *Replica) Close(err error) {
	err = cmp.Or(err, ErrDropped)
	r.failed = cmp.Or(r.failed, err)
	r.read.noLeader()
	r.leader.requests.close(err)
	r.leader.transfer.end(err)
	r.raft.Close(err)
}

// Status is what operators want to know of a replica.
type Status struct {
	Descriptor *rangepb.RangeDescriptor
	Raft       raftgroup.Status
	// Queued requests, latches given among them.
	Queued, Latches int
	Registered      bool
	// Throttled says that requests wait because of write pressure.
	Throttled bool
}

// Status returns a copy of the replica's status. For the worker.
func (r *Replica) Status() Status {
	q := r.leader.requests
	return Status{
		Descriptor: r.applier.visible.desc, Raft: r.group.Status(),
		Queued: q.live.count, Latches: q.givenLatches(), Registered: r.leader.reg.phase == regOpen,
		Throttled: q.free.len() > 0 && !r.leader.hold.throttle.admits(),
	}
}
