// Package sequencer is the sequencer (S) of the revision protocol (revisions.md). It hands out revisions,
// keeps the last one assigned to each range (the ledger), answers queries and sends cuts. Its subjects, which
// subjects.go lists, decide everything else through entries of the meta group's log: registrations, splits,
// merges, leases, compactions, alarms, members and authentication. A subject reaches another only through the
// methods that its own type declares. The files lease_*.go are the table of lease deadlines, which knows no keys.
//
// It is a pure state machine, and must never have a goroutine, clock, lock, randomness or I/O. A
// driver gives it messages of nodes, applied entries, confirmed rounds and
// ticks, and takes what Ready returns. The same calls give the same output.
package sequencer

import (
	"fmt"

	"github.com/hawser-kv/hawser/placement/control"
	"github.com/hawser-kv/hawser/placement/meta"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// Sequencer is the sequencer (S). It is not safe for concurrent use.
//
// It keeps the sessions, grants revisions to writes and transactions, and sends cuts. Every other request goes
// to one of its subjects. Everything S judges by is its state with all entries proposed in this term already
// applied (R0); what a committed entry is needed for has "committed" in its name.
type Sequencer struct {
	cfg   Config
	phase phase

	states
	bound     bound
	directory directory
	sessions  sessions
	proposals proposals
	speech    speech
	changes   changes
	drafter   drafter
	leaders   rangeLeaders
	// control decides on members, placement and settings.
	control *control.Controller
	subjects

	epoch uint64 // e; 0: not leading
	fence fence
	// lastRound is the round that the last answers before a dismissal wait for, 0 for none.
	lastRound uint64
	// owners of transactions that are proposed and not applied.
	owners map[ownerID]struct{}
	// held messages wait for S to serve, or for the bound.
	held []*placementpb.ToSequencer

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

// reset forgets the term.
func (s *Sequencer) reset() {
	*s = Sequencer{
		cfg:      s.cfg,
		bound:    newBound(&s.cfg),
		sessions: newSessions(s.cfg.MaxAborted),
		speech:   speech{rounds: newRounds(s.speech.rounds.sole)},
		leaders:  rangeLeaders{sessions: &s.sessions, speech: &s.speech, proposals: &s.proposals},
		owners:   map[ownerID]struct{}{},
	}
	s.directory.init()
	s.control = control.New(s.cfg.Config, &s.membership, controlledRanges{&s.directory, &s.registrations, &s.intents, &s.splits, &s.merges})
	s.load(meta.New())
}

// SetVoters says who can lead the meta group. sole: only this node; then every round is
// confirmed before it begins, and answers leave at once. It must be false from before a change
// of the voters is proposed. partners are the replicas that are each a majority together with
// this node's: what S says to their nodes needs no round (speech.confirmation). The caller does
// not change them any more.
func (s *Sequencer) SetVoters(sole bool, partners []uint64) {
	s.speech.partners, s.speech.rounds.sole = partners, sole
	if sole && s.phase != idle {
		s.speech.rounds.becomeSole()
	}
}

// Lead makes S the sequencer of epoch term: this node was elected in it and has
// applied the first entry of its own term, and all entries before it, to st.
// S reads st from then on, so the driver calls Applied right after each change of it.
// Must not be called twice for a term.
func (s *Sequencer) Lead(term uint64, st *meta.State) {
	if term <= s.epoch || term == 0 {
		panic(fmt.Sprintf("sequencer: lead in term %d after %d", term, s.epoch))
	}
	s.reset()
	s.epoch, s.phase = term, starting
	s.speech.epoch, s.proposals.epoch = term, term
	s.load(st)
	switch {
	case st.ClusterID != 0:
		s.start()
	case s.cfg.Bootstrap != nil:
		s.bootstrap()
	}
}

// bootstrap proposes the first entry of a cluster, and starts with the state that it makes.
func (s *Sequencer) bootstrap() {
	s.proposals.propose(&placementpb.MetaCommand_Bootstrap{Bootstrap: s.cfg.Bootstrap}, func() {
		s.load(s.committed)
		if s.phase == starting {
			s.start()
		}
	})
}

// start proposes the first raise of the bound, or does without it (R14). The cluster version of a new,
// restored or migrated cluster comes first, and then a pending bump.
func (s *Sequencer) start() {
	if s.proposed.Version() < s.cfg.minVersion {
		s.version.raise(max(s.cfg.FirstVersion(), s.cfg.minVersion))
	}
	if s.committed.BumpPending {
		s.bump()
		return
	}
	if s.following.defersRaise() {
		s.maybeServe()
		return
	}
	s.proposals.raise(s.bound.raise(1))
}

// Applied says that the command of the entry at index of the meta log is applied to the meta state. All applied
// commands come here, in order; one of a later term ends S. Whoever proposed the entry now takes its part, and
// what waited for it may leave (R0 b).
func (s *Sequencer) Applied(index uint64, cmd *placementpb.MetaCommand) {
	if s.phase != idle && cmd.Epoch > s.epoch {
		s.StepDown() // The committed state is no longer the one that S has proposed.
	}
	if s.phase == idle || cmd.Epoch != s.epoch {
		return
	}
	p := s.proposals.applied(index, cmd)
	s.speech.applied++
	if raise := cmd.GetRaiseBound(); raise != nil {
		s.bound.commit(raise.Bound)
		if s.phase == serving {
			s.release()
		}
	}
	for _, apply := range p.then {
		apply()
	}
	s.maybeServe()
	for _, a := range p.answers {
		s.speech.emit(s.sessions.get(a.NodeID), a.Message)
	}
	s.registrations.applied()
}

// maybeServe begins to grant and answer once the cluster version and the first raise of the bound are
// applied (R2), the fence is lifted (R13) and no bump is pending.
func (s *Sequencer) maybeServe() {
	if s.phase != starting || !s.version.reached(s.cfg.minVersion) || s.committed.BumpPending || !s.bound.covers(1) && !s.following.defersRaise() || !s.fence.lifted() {
		return
	}
	s.phase = serving
	s.times.flush() // Before any grant, so that no new revision shares a predecessor's uncertain date.
	// First cuts go before answers.
	s.flushCuts()
	s.release()
	// A range that opens may be split at once, which changes the directory.
	var ranges []*ledger
	s.directory.all(func(x *ledger) { ranges = append(ranges, x) })
	for _, x := range ranges {
		s.registrations.maybeOpen(x)
	}
}

// StepDown ends S in this term: it lost leadership or gives it up. What was
// proposed may still be committed; nothing leaves any more.
func (s *Sequencer) StepDown() {
	epoch := s.epoch
	s.reset()
	s.epoch = epoch
}

// Serving reports whether the sequencer grants revisions and answers requests.
func (s *Sequencer) Serving() bool { return s.phase == serving }

// Leading says whether S leads (serving or not).
func (s *Sequencer) Leading() bool { return s.phase != idle }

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
	s.lastRound = 0
	switch s.phase {
	case starting, serving:
		if s.speech.clusterID == 0 || s.committed.BumpPending { // Nothing was granted, and the bound must not fall below the bump.
			s.phase = handedOver
			return
		}
		if s.phase == serving {
			s.times.flush()
		}
		s.changes.oweLastCuts(s.phase == serving, s.sessions.order)
		if s.fence.lifted() {
			s.fast.suspended = true // nothing is granted any more, so the successor needs no fence
			s.fast.review()
		}
		s.phase = handingOver
		// What waits is refused first: answers about a range keep the order of
		// its requests (R4).
		s.release()
		s.control.Tasks.Abandon()
		last := max(s.bound.handOver(), s.following.revision)
		s.proposals.propose(&placementpb.MetaCommand_HandOver{HandOver: &placementpb.HandOver{Last: last}}, func() {
			s.bound.commit(last)
			s.phase = handedOver
		})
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
		if s.committed.ClusterID != 0 && !s.committed.BumpPending { // Otherwise those entries are still on their way.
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
	s.merges.tick()
	s.holds.tick()
	s.times.tick()
	s.deferrals.tick()
	s.registrations.tick()
	s.splits.tick()
	s.upgrade.tick()
}
