// Package sequencer is the sequencer (S) of the revision protocol
// (revisions.md): it hands out revisions, keeps for every range the last one
// assigned to it (the ledger), answers queries with R and the m of ranges, and
// decides registrations, transactions over ranges, splits, deactivations,
// compactions, alarms, nodes and changes of authentication through entries of the meta group's log.
//
// It is a pure state machine: no goroutine, clock, lock, randomness or I/O. A
// driver gives it messages of nodes, applied entries, confirmed rounds and
// ticks, and takes what Ready returns. The same calls give the same output.
package sequencer

import (
	"fmt"
	"slices"

	"github.com/hawser-kv/hawser/placement/auth"
	"github.com/hawser-kv/hawser/placement/control"
	"github.com/hawser-kv/hawser/placement/meta"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// Sequencer is the sequencer (S). It is not safe for concurrent use.
//
// It holds the rules; what they judge by, and what waits, is in the nouns below,
// each with its own invariant. Everything S judges by is its state with all
// entries proposed in this term already applied (R0); what a committed entry is
// needed for has "committed" in its name.
type Sequencer struct {
	cfg   Config
	epoch uint64 // e; 0: not leading
	phase phase

	clusterID uint64

	bound          bound
	bump           restoreBump
	compaction     compaction
	authentication authentication
	version        clusterVersion
	alarms         alarms
	backup         backupProgress
	holds          holds
	times          revisionTimes
	policy         policy
	floors         floors
	membership     membership
	directory      directory
	sessions       sessions
	proposals      proposals
	speech         speech
	changes        changes
	leasing        leasing
	fast           fastRanges
	fence          fence
	following      following
	moves          moves

	// control decides on members, placement and upgrades. Each term has its own.
	control        *control.Controller
	wakeTaskRunner func()

	// owners of transactions that are proposed and not applied.
	owners map[ownerID]struct{}
	// held messages wait for S to serve, or for the bound.
	held      []*placementpb.ToSequencer
	wakes     wakes
	splitting splitting
	deferrals deferrals
	// merges are those that still collect reports.
	merges []*merge
	// opening are ranges with a registration, or a split, that waits for an entry to be
	// applied which may be about something else.
	opening []*ledger

	out Output
}

// phase of S in one term.
type phase uint8

const (
	// idle: not leader, or gave up in this term.
	idle phase = iota
	// starting: leads; bootstrap or the first raise of the bound is not
	// applied yet (R2), or the fence stands (R13).
	starting
	// serving.
	serving
	// handingOver: HandOver is proposed; nothing is granted, answered or cut.
	handingOver
	// handedOver: HandOver is applied.
	handedOver
)

func (p phase) String() string {
	return [...]string{"idle", "starting", "serving", "handing over", "handed over"}[p]
}

// New returns a Sequencer that does not lead.
func New(cfg Config) *Sequencer {
	cfg.EnsureDefaults()
	s := &Sequencer{cfg: cfg}
	s.reset()
	return s
}

func (s *Sequencer) reset() {
	*s = Sequencer{
		cfg:   s.cfg,
		bound: newBound(&s.cfg),

		authentication: newAuthentication(auth.New()),
		sessions:       newSessions(s.cfg.MaxAborted),
		speech:         speech{rounds: newRounds(s.speech.rounds.sole)},
		owners:         map[ownerID]struct{}{},
		wakeTaskRunner: s.wakeTaskRunner,
		wakes:          newWakes(s.cfg.WakeTicks),
		splitting:      splitting{after: s.cfg.SplitTicks},
		deferrals:      newDeferrals(s.cfg.ElectionTicks),
	}
	s.directory.init()
	s.changes.init()
	s.leasing.init(s)
	s.following.s = s
	s.holds = newHolds(s, nil)
	s.control = control.New(control.Config{
		Replicas: s.cfg.Replicas, AskedReplicas: s.cfg.AskedReplicas, PromoteTicks: s.cfg.PromoteTicks, UpgradeTicks: s.cfg.UpgradeTicks,
		MinRangeMaxBytes: s.cfg.MinRangeMaxBytes, TickMillis: s.cfg.TickMillis, ElectionTicks: s.cfg.ElectionTicks,
	}, clusterHost{s}, rangeHost{s})
	s.control.Tasks.SetRunner(s.wakeTaskRunner)
	s.fast = fastRanges{proposals: &s.proposals, speech: &s.speech, ranges: s.control.Directory, marks: map[uint64]fastMark{}}
}

// SetVoters says who can lead the meta group. sole: only this node; then every round is
// confirmed before it begins, and answers leave at once. It must be false from before a change
// of the voters is proposed. partners are the replicas that are each a majority together with
// this node's: what S says to their nodes needs no round (speech.confirmation). The caller does
// not change them any more.
func (s *Sequencer) SetVoters(sole bool, partners []uint64) {
	s.sessions.setPartners(partners)
	s.speech.rounds.sole = sole
	if sole && s.phase != idle {
		s.speech.rounds.becomeSole()
	}
}

// Lead makes S the sequencer of epoch term: this node was elected in it and has
// applied the first entry of its own term, and all entries before it, to st.
// S keeps nothing of st that changes. Must not be called twice for a term.
func (s *Sequencer) Lead(term uint64, st *meta.State) {
	if term <= s.epoch || term == 0 {
		panic(fmt.Sprintf("sequencer: lead in term %d after %d", term, s.epoch))
	}
	s.reset()
	s.epoch, s.phase = term, starting
	s.speech.epoch, s.proposals.epoch = term, term
	s.load(st)
	if s.clusterID == 0 {
		if s.cfg.Bootstrap != nil {
			s.proposals.propose(&placementpb.MetaCommand{Command: &placementpb.MetaCommand_Bootstrap{Bootstrap: s.cfg.Bootstrap}}, proposal{})
		}
		return
	}
	s.start()
}

// start proposes the first raise of the bound, or does without it (R14). The cluster version of a new,
// restored or migrated cluster comes first, and then a pending bump.
func (s *Sequencer) start() {
	if s.version.proposed.Number() < s.cfg.minVersion {
		s.version.raise(s.cfg.minVersion, s.cfg.NewSecret, &s.proposals)
	}
	if s.bump.pending {
		s.bump.propose()
		return
	}
	if s.following.defersRaise() {
		s.maybeServe()
		return
	}
	s.proposals.raise(s.bound.raise(1))
}

func (s *Sequencer) load(st *meta.State) {
	s.clusterID, s.speech.clusterID = st.ClusterID, st.ClusterID
	s.bound.load(st.Bound)
	s.bump = restoreBump{s: s, pending: st.BumpPending}
	s.compaction = compaction{proposed: st.Compacted, committed: st.Compacted}
	s.authentication = newAuthentication(st.Auth())
	s.version = clusterVersion{proposed: st.VersionRecord(), committed: st.VersionRecord()}
	s.alarms = newAlarms(st.Alarms())
	s.backup = backupProgress{proposed: st.Backup(), committed: st.Backup()}
	s.holds = newHolds(s, st.Holds)
	s.times = revisionTimes{s: s, proposed: slices.Clone(st.Times), timeline: st.Timeline}
	s.policy = policy{proposed: st.Policy(), committed: st.Policy()}
	s.floors = newFloors(st.Floors(), st.FormerFloors)
	s.membership = newMembership(st.Members())
	s.directory.nextID = st.NextRangeID
	for _, r := range st.Ranges() {
		x := newLedger(r.Desc)
		x.committed = r.Desc
		x.active, x.intent, x.startPinned = r.Active, r.Intent, r.StartPinned
		// R2, section 3: an active range may have been granted anything up to
		// the old bound.
		x.last = r.Mark
		if r.Active {
			x.last = st.Bound
			s.wakes.add(x)
		}
		for _, d := range r.Decided {
			x.decided = append(x.decided, decided{entry: d})
		}
		s.directory.insert(x)
		s.control.Directory.Put(x.forControl())
		x.ends = r.Ends
		s.changes.touch(x)
	}
	s.leasing.load(st)
	s.following.load(st)
	s.moves = newMoves(s, st.Moves)
	s.fence, s.fast.inherited = fenceOf(st), st.FastRanges() != nil
}

// maybeServe begins to grant and answer once the cluster version and the first raise of the bound are
// applied (R2), the fence is lifted (R13) and no bump is pending.
func (s *Sequencer) maybeServe() {
	if s.phase != starting || !s.version.reached(s.cfg.minVersion) || s.bump.pending || !s.bound.covers(1) && !s.following.defersRaise() || !s.fence.lifted() {
		return
	}
	s.phase = serving
	s.times.flush() // Before any grant, so that no new revision shares a predecessor's uncertain date.
	// First cuts go before answers.
	s.flushCuts()
	s.control.Upgrade.RaiseIfPrepared()
	s.release()
	// A range that opens may be split at once, which changes the directory.
	var ranges []*ledger
	s.directory.all(func(x *ledger) { ranges = append(ranges, x) })
	for _, x := range ranges {
		s.maybeOpen(x)
	}
}

// StepDown ends S in this term: it lost leadership or gives it up. What was
// proposed may still be committed; nothing leaves any more.
func (s *Sequencer) StepDown() {
	epoch := s.epoch
	s.reset()
	s.epoch = epoch
}

// Leading says whether S leads (serving or not).
func (s *Sequencer) Leading() bool { return s.phase != idle }

// Serving says whether S grants and answers.
func (s *Sequencer) Serving() bool { return s.phase == serving }

// Confirmed says that the round is confirmed, and with it all before it (R1).
func (s *Sequencer) Confirmed(round uint64) {
	if s.phase != idle {
		s.speech.rounds.confirm(round)
	}
}

// HandOver stops the sequencer without leaving a gap (R2). From now on it grants and answers
// nothing, and the next Ready has its last cuts. Once HandedOver says so, the bound is the last
// revision that was granted, and leadership may move or the process may end.
func (s *Sequencer) HandOver() {
	switch s.phase {
	case starting, serving:
		if s.clusterID == 0 || s.bump.pending { // Nothing was granted, and the bound must not fall below the bump.
			s.phase = handedOver
			return
		}
		if s.phase == serving {
			s.times.flush()
		}
		s.changes.oweLastCuts(s.phase == serving, s.sessions.order)
		if s.fence.lifted() {
			s.fast.clear() // nothing is granted any more, so the successor needs no fence
		}
		s.phase = handingOver
		// What waits is refused first: answers about a range keep the order of
		// its requests (R4).
		s.release()
		s.control.Tasks.Abandon()
		s.proposals.propose(&placementpb.MetaCommand{Command: &placementpb.MetaCommand_HandOver{
			HandOver: &placementpb.HandOver{Last: max(s.bound.handOver(), s.following.revision)}}}, proposal{})
	}
}

// HandedOver says that nothing is left to do for a hand-over: S does not lead,
// or HandOver is applied.
func (s *Sequencer) HandedOver() bool { return s.phase == idle || s.phase == handedOver }

// Resume makes S serve again after a hand-over that did not happen: it raises
// the bound first.
func (s *Sequencer) Resume() {
	if s.phase == handedOver {
		s.phase = starting
		if !s.bump.pending { // Otherwise its entries are still on their way.
			s.start()
		}
	}
}

// TickLeases advances the lease clock by Config.Leases.TickMillis.
func (s *Sequencer) TickLeases() {
	assigned := s.bound.sinceLeaseTick
	s.bound.sinceLeaseTick = 0
	if s.phase == serving && !s.following.readOnly() {
		s.leasing.tick(assigned)
	}
}

// Tick passes one tick (the driver's heartbeat interval): the step of the bound
// follows the rate, unconfirmed rounds are begun again, ranges that nobody
// leads are woken again.
func (s *Sequencer) Tick() {
	if s.phase == idle {
		return
	}
	s.bound.tick()
	s.speech.rounds.tick()
	s.speech.load.tick(&s.cfg, s.control.CompactMeta(), s.control.ShortOfCPU())
	s.speech.confirmProbes(s.sessions.order)
	if s.phase != serving {
		for _, n := range s.sessions.order {
			s.fence.poll(n, &s.directory, &s.speech)
		}
		return
	}
	s.tickCuts()
	s.proposals.flushReports()
	s.control.Tick()
	s.tickMerges()
	s.holds.tick()
	s.times.tick()
	s.deferrals.tick()
	if !s.cfg.SeparateLeaseTicks {
		s.TickLeases()
	}
	for _, id := range s.wakes.tick() {
		s.speech.wakeAll(&s.sessions, s.directory.get(id))
	}
	for _, r := range s.splitting.tick() {
		s.speech.refuseSplit(r, placementpb.RefusalReason_REFUSAL_REASON_BUSY, s.directory.barrier)
	}
}
