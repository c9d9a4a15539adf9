package replica

import (
	"cmp"
	"fmt"

	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/range/raftgroup"
)

// leader is the part of a replica that takes requests in and, while the replica leads,
// evaluates them, gets revisions for them from the sequencer (S), proposes them and answers
// them. What the log made of them it learns from outcomes; it changes nothing of what is
// applied. It is driven by the Replica.
type leader struct {
	env     *Env
	rangeID uint64
	limits  *Limits
	log     *zap.Logger
	group   *raftgroup.Group
	// state is the applier, which the leader only reads, and latest what the engine shows of it.
	state  *applier
	latest mvcc.View

	requests *requests
	election *election
	sleep    sleep
	transfer transfer
	hold     hold
	leadership

	tick uint64
	// leaderless counts the ticks for which the replica has been awake without knowing a leader.
	leaderless int
	disk       diskState
	// budget is that of the evaluation under way, kept for its memory.
	budget mvcc.Budget
	work   work
	// progress is work.progress, bound once.
	progress func(bytes int64)
	// fault is what must stop the replica. It sticks; the Replica looks at it.
	fault error
}

// diskState is what the store has told the leader about the disk in the last Flush.
type diskState struct {
	lowSpace bool
	// heldBack: the leader had work, and was not allowed to append because of syncs in flight.
	heldBack bool
}

// canPropose asks the store whether a leader that has work may append in this round.
func (d *diskState) canPropose(round Round) bool {
	d.heldBack = !round.CanPropose()
	return !d.heldBack
}

// leadership is what a leader knows, from its election to its end. term 0: this
// replica does not lead.
//
//	elected ──► serving (own-term entry applied and visible) ──► registered
//	   └────────────── asks S to register ──────────────────────────┘
//
// A leader evaluates only when it is serving and registered.
type leadership struct {
	term    uint64 // T
	serving bool

	reg       registration
	grants    grantQueue
	proposals proposals
	// settling latches wait for what is in the log to be applied.
	settling []*request
	// held are answers of S that came before the leader was serving.
	held []*placementpb.FromSequencer
	// ingests are the meta indices of ingested entries that are applied and not reported.
	ingests []uint64

	// lag caches followersBehind.
	lag followerLag

	nextNudge uint64 // tick before which no nudge makes it register
	intent    intentState
}

// newLeader returns the leader's part of a replica.
func newLeader(env *Env, rangeID uint64, log *zap.Logger, group *raftgroup.Group, state *applier) *leader {
	e := &election{env: env, log: log, group: group, state: state, term: group.Term()}
	l := &leader{
		env: env, rangeID: rangeID, limits: &env.Limits, log: log, group: group, state: state, latest: env.MVCC.Latest(),
		requests: newRequests(rangeID), election: e, hold: hold{throttle: throttle{pressure: env.Pressure}},
		work: work{worker: env.Worker, rangeID: rangeID},
	}
	state.own = &l.proposals
	l.progress = l.work.progress
	return l
}

// String says what readers see of the range, and whether this replica leads it.
func (l *leader) String() string {
	if l.term == 0 {
		return fmt.Sprintf("%s follower", l.state)
	}
	return fmt.Sprintf("%s leader T=%d %s log=%d", l.state, l.term, &l.reg, l.proposals.revision)
}

// beforeRaft does, ahead of raft's turn, what items, ticks and durable batches since the
// last Flush ask for.
func (l *leader) beforeRaft(round Round) {
	// This node stores a put whoever leads, so rejecting one that the next leader takes saves nothing.
	l.disk = diskState{lowSpace: round.LowSpace() && !l.env.SpaceElsewhere(l.rangeID)}
	l.lookAtLeadership()
	l.releaseHeld()
	l.discardDeposits()
	l.propose(round)
	l.lookAtSession()
	l.evaluate(round)
	l.lookAtTransfer()
}

// afterRaft does what raft's turn has made possible.
func (l *leader) afterRaft() {
	l.lookAtLeadership()
	l.giveLatches()
	l.maybeReportReplicas()
	l.maybeSleep()
}

// timePassed says that one heartbeat interval has passed.
func (l *leader) timePassed() {
	l.tick++
	if l.leaderless++; l.group.Leader() != 0 || l.sleep.asleep {
		l.leaderless = 0
	}
	l.rejectLate() // before the throttle has a new allowance
	incoming, _ := l.proposals.desc.Move()
	l.hold.throttle.feeds, l.hold.throttle.moving = l.env.FeedPressure(l.rangeID), incoming != nil
	l.hold.throttle.tick()
	l.reportIngests()
	l.requests.expire(l.tick, uint64(l.limits.WaitTicks))
	l.askAboutSilent()
	l.sleep.idleTicks++
}

// fail says that the replica must stop, unless err is nil.
func (l *leader) fail(err error) { l.fault = cmp.Or(l.fault, err) }

// lookAtLeadership follows raft: this replica was elected, serves, or has lost
// its place.
func (l *leader) lookAtLeadership() {
	defer l.requests.forgetEarly()
	leads, term := l.group.IsLeader(), l.group.Term()
	if l.term != 0 && (!leads || term != l.term) {
		if term == l.term { // it has stepped down, because a majority was silent for an election timeout
			l.leaderless = l.limits.AbdicateTicks
		}
		l.lose()
	}
	if !leads {
		l.refuseOrElect()
		return
	}
	if l.term == 0 {
		l.leadership = leadership{
			term: term, grants: grantQueue{nextSeq: 1},
			reg:       registration{link: l.env.Link},
			proposals: newProposals(term, l.limits.TargetEntryBytes),
		}
		l.sleep.idleTicks, l.sleep.deactivating = 0, false
		l.election.won(l.tick)
		l.log.Log(l.election.level(), "became range leader", zap.Uint64("term", term))
	}
	if visible := l.state.visible; !l.serving && visible.term == term {
		l.serving = true
		l.proposals.appliedDeposits = &l.state.deposits
		l.proposals.begin(visible)
		l.requests.moveEarly()
		held := l.held
		l.held = nil
		for _, m := range held {
			l.handleSequencer(m)
		}
	}
}

// lose ends the leadership: what is in flight and not applied has an
// unknown fate, what is not proposed was not applied and is not any more.
// Nothing is proposed again: the first copy may still commit, and the next term
// may change what it was evaluated on. What is applied, and not visible yet, has its
// answers. Latches are void: no S accepts them under a later term.
func (l *leader) lose() {
	l.log.Log(l.election.level(), "lost range leadership", zap.Uint64("term", l.term))
	l.dropRegistration()
	l.dropStaged()
	for _, q := range l.proposals.unapplied() {
		l.requests.finish(q, nil, rangepb.WriteAnswer{Err: fmt.Errorf("%w: range %d", ErrUnknownFate, l.rangeID)})
	}
	for q := range l.requests.live.all {
		switch q.stage {
		case stageLatched:
			l.requests.leave(q)
		case stageSettling:
			q.stage = stageWaiting
			l.requests.free.push(q)
		}
	}
	l.leadership, l.requests.unlatched = leadership{}, nil
	l.transfer.phase = min(l.transfer.phase, transferAsked) // Should it lead again, a transfer begins anew.
	l.wake()                                                // another leads, or is about to
}

// handleWrite queues a write, or refuses it if the queue or the disk is full. A write waits for the link
// before it enters the conflict table, so that it delays no urgent write.
func (l *leader) handleWrite(w *Write) {
	q := newWriteRequest(w)
	if err := l.admit(q); err != nil {
		w.Refuse(err)
		return
	}
	if l.disk.lowSpace && w.Req.HasPut() { // Deletes go on (etcd/X12).
		w.Refuse(ErrNoSpace)
		return
	}
	q.heldSince = l.tick
	if w.Req.Stopwatch != nil {
		q.earlierTicks = int(w.Req.Stopwatch.Milliseconds()) / l.limits.TickMillis
	}
	if l.serving && !q.urgent() {
		l.askLink(q)
	}
	l.enter(q)
}

// admit says why a request cannot be taken in.
func (l *leader) admit(q *request) error {
	if !l.queueTakes(q) {
		return ErrTooManyRequests
	}
	if desc := l.logDescriptor(); q.epoch() < desc.Epoch {
		return staleEpoch(l.rangeID, desc)
	}
	if !l.group.IsLeader() {
		if leader := l.group.Leader(); leader != 0 {
			return l.notLeader(leader)
		}
	}
	return nil
}

// need notes that the range must have a leader, registered if it is active.
func (l *leader) need() {
	l.wake()
	l.election.need(l.tick)
}

// refuseOrElect sends requests to the leader, or starts an election if there is
// none. Requests wait for that for one election timeout: after it, this replica may be cut off from
// a majority that has a leader. What was proposed is not refused: of that, only writes are left whose
// effects are staged in the batch of this round, and their answers are on their way.
func (l *leader) refuseOrElect() {
	leader := l.group.Leader()
	if leader == 0 {
		if l.group.CannotStand() {
			l.election.needed = false
			l.requests.refuseUnproposed(l.notLeader(0)) // others are asked, and stand
			return
		}
		l.election.maybeCampaign(l.tick)
		if l.leaderless >= l.limits.AbdicateTicks && l.requests.live.count > 0 && !l.group.SoleVoter() {
			l.requests.refuseUnproposed(l.notLeader(0))
			l.requests.dropAnswered()
		}
		return
	}
	l.election.needed, l.election.term = false, l.group.Term()
	l.sleep.wanted = false
	if l.requests.live.count > 0 {
		l.requests.refuseUnproposed(l.notLeader(leader))
	}
}

// notLeader sends a request to another replica, which leads.
func (l *leader) notLeader(leader uint64) error {
	return &rangepb.Error{Kind: rangepb.NotLeader, RangeID: l.rangeID, Leader: leader}
}

// enter takes a request in: the range must have a registered leader for it.
func (l *leader) enter(q *request) {
	l.needForWrite()
	l.sleep.wanted = true
	l.sleep.idleTicks = 0
	l.requests.enter(q, l.tick)
}

// logDescriptor is the descriptor as the log leaves it, as far as is known.
func (l *leader) logDescriptor() *rangepb.RangeDescriptor {
	if l.serving {
		return l.proposals.desc
	}
	return l.state.staged.desc
}

// inflightBytes is the size of all that is evaluated and not visible.
func (l *leader) inflightBytes() int { return l.grants.charged + l.proposals.bytes }

// propose offers what is staged to raft.
func (l *leader) propose(round Round) {
	if !l.proposals.staged() || !l.disk.canPropose(round) || l.transfer.phase == transferOffered {
		return
	}
	all, err := l.proposals.propose(l.group.Propose, raftgroup.MaxBatchBytes)
	if err != nil {
		l.log.Warn("proposal dropped", zap.Error(err), zap.Stringer("state", l))
		l.dropStaged()
		l.dropRegistration()
		l.reg.notBefore = l.tick + 1
		return
	}
	if !all {
		round.Again() // raft gives all of it to one batch
	}
}

// dropStaged gives up what is staged and not proposed. The revisions it had are
// lost; the registration that follows ends them with its Resolve.
func (l *leader) dropStaged() {
	for _, q := range l.proposals.drop(l.state.visible) {
		l.requests.refuse(q, ErrDropped)
	}
}
