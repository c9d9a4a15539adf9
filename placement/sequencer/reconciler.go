package sequencer

import (
	"slices"

	"github.com/hawser-kv/hawser/placement/planner"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// reconciler changes replicas until they match the roles of the members.
//
// It keeps nothing durable. Roles, descriptors and intents are in the meta state, and the
// meta group's own configuration is in its log, so any later sequencer derives the same jobs
// and finishes them.
type reconciler struct {
	// due asks the driver to call Reconcile.
	due bool

	// members are the committed members and their liveness, as of the last Reconcile.
	// Liveness is what the meta group's leader hears, since every member has a meta replica.
	members []planner.Member
	ranges  planner.Layout
	// generation is that of members, and paused says whether the planner was paused.
	generation uint64
	paused     bool
	stores     map[uint64]*store
	// metaGroup describes the meta group like a range. It is nil before the first Reconcile.
	metaGroup    *rangepb.RangeDescriptor
	metaCaughtUp []uint64 // nodes
	metaBusy     bool

	// unsettled counts, for each of members, the ranges that did not match its role at the
	// last scan. A count of 0 stays true until the members change. stale asks for a new scan.
	unsettled []int
	stale     bool
	// scanned is the time of that scan. stranded: it found a range that is not as it should
	// be, and for which nothing can be done now.
	scanned  planner.Millis
	stranded bool
	// queue waits for a place among active, the ranges that are being reconfigured.
	queue, active []*ledger
	// merges are those that still collect reports.
	merges []*merge

	// promotionAge is the ticks since the last request for each promotion.
	promotionAge map[uint64]int
}

// MetaStep is what the driver must do to the meta group.
type MetaStep struct {
	// Change is to be proposed now, if not nil. If that fails, a later step repeats it.
	Change *rangepb.ReplicaChange
	// TransferTo, if not 0, is the replica that should take over, because this one is to lose
	// its vote.
	TransferTo uint64
}

// ReconcileDue reports whether the driver should call Reconcile.
func (s *Sequencer) ReconcileDue() bool { return s.reconciler.due && s.phase == serving }

// MetaReconfigured says that a change of the meta group's configuration was applied.
func (s *Sequencer) MetaReconfigured() { s.reconciler.due = true }

// Reconcile takes the meta group's progress, works on the ranges, and returns the next step
// for the meta group. busy says that an earlier step is not applied yet.
func (s *Sequencer) Reconcile(progress []*rangepb.ReplicaProgress, busy bool) MetaStep {
	r := &s.reconciler
	r.due = false
	list := s.membership.committedList()
	if len(list.Nodes) == 0 || len(progress) == 0 {
		return MetaStep{}
	}
	s.observe(list, progress, busy)
	if s.version.committed.Number() < placementpb.Version2 {
		return MetaStep{}
	}
	rested := s.planning.now-r.scanned >= scanPause(s.directory.len())
	if r.stale && len(r.queue) == 0 && (rested || r.unsettled == nil) {
		r.unsettled, r.stale, r.scanned = s.countUnsettled(), false, s.planning.now
		s.queueRanges()
	}
	s.planIfDue()
	s.startRanges()
	for _, m := range s.membership.proposed {
		if m.Role.Leaving() && r.settled(m) {
			s.proposeRemoval(m.NodeId)
		}
	}
	step := r.nextMetaStep(list, progress)
	if s.version.committed.Number() < placementpb.Version3 {
		return step
	}
	s.speech.voters = metaVotersOf(list, progress)
	changesVotes := step.Change != nil && step.Change.Kind != rangepb.ReplicaChange_KIND_ADD_LEARNER
	s.fast.suspended = busy || changesVotes
	s.fast.review(&s.directory)
	if changesVotes && !s.fast.none() {
		return MetaStep{} // fast ranges must have the meta group's voters (R13)
	}
	return step
}

// scanPause is the least time between two scans of all ranges: 50 ms for each full thousand.
func scanPause(ranges int) planner.Millis { return planner.Millis(ranges/1000) * 50 }

// observe updates the view of the members and of the meta group.
func (s *Sequencer) observe(list *placementpb.NodeList, progress []*rangepb.ReplicaProgress, busy bool) {
	r, paused := &s.reconciler, s.paused()
	r.metaGroup, r.metaCaughtUp, r.metaBusy = &rangepb.RangeDescriptor{}, nil, busy
	members := make([]planner.Member, len(list.Nodes))
	for i, n := range list.Nodes {
		m := &members[i]
		*m = planner.Member{NodeID: n.NodeId, Role: n.Role, Zone: n.Zone, Draining: n.Draining, Down: !n.Started()}
		id := list.MetaReplica(n.NodeId)
		at := slices.IndexFunc(progress, func(p *rangepb.ReplicaProgress) bool { return p.ReplicaId == id })
		if at < 0 {
			continue
		}
		p := progress[at]
		m.Heard, m.Down = p.Heard, p.Down || m.Down && !p.Heard
		r.metaGroup.Replicas = append(r.metaGroup.Replicas, &rangepb.Replica{NodeId: n.NodeId, ReplicaId: id, Learner: p.Learner})
		if p.CaughtUp {
			r.metaCaughtUp = append(r.metaCaughtUp, n.NodeId)
		}
	}
	for i := range members {
		m := &members[i]
		st := r.store(m.NodeID)
		if m.Down && !st.down || m.Heard {
			st.down, st.downSince = m.Down, s.planning.now
		}
		m.Lost = !paused && s.overdue(m.NodeID)
		m.Stalled = m.Lost || st.down && s.planning.now-st.downSince >= stallAfter
	}
	same := slices.EqualFunc(members, r.members, func(a, b planner.Member) bool { b.Usage = a.Usage; return a == b })
	if same && list.Generation() == r.generation && paused == r.paused {
		return
	}
	r.members, r.ranges = members, planner.RangeLayout(members, s.replicaTarget())
	r.generation, r.paused = list.Generation(), paused
	for _, x := range r.queue {
		x.replicas.queued = false
	}
	r.unsettled, r.stale, r.queue = nil, true, nil
}

// hasQuorum reports whether a majority of a range's voters may be alive.
func (r *reconciler) hasQuorum(d *rangepb.RangeDescriptor) bool {
	voters, live := d.Voters(), 0
	for _, replica := range voters {
		if m, ok := r.member(replica.NodeId); ok && !m.Down {
			live++
		}
	}
	return live >= quorum(len(voters))
}

// splitOff notes a new range. It has the replicas of its left half, so it needs work only if
// some range did.
func (r *reconciler) splitOff() {
	r.stale = r.stale || slices.ContainsFunc(r.unsettled, func(n int) bool { return n > 0 })
}

func (r *reconciler) index(nodeID uint64) int {
	return slices.IndexFunc(r.members, func(m planner.Member) bool { return m.NodeID == nodeID })
}

func (r *reconciler) member(nodeID uint64) (planner.Member, bool) {
	if i := r.index(nodeID); i >= 0 {
		return r.members[i], true
	}
	return planner.Member{}, false
}

func (r *reconciler) meta() planner.Group {
	return planner.Group{Desc: r.metaGroup, CaughtUp: r.metaCaughtUp}
}

// rangesSettled reports whether all ranges are known to match a member's role.
func (r *reconciler) rangesSettled(m *placementpb.Node) bool {
	i := r.index(m.NodeId)
	return i >= 0 && r.members[i].Role == m.Role && r.unsettled != nil && r.unsettled[i] == 0
}

// settled reports whether all Raft groups are known to match a member's role.
func (r *reconciler) settled(m *placementpb.Node) bool {
	settled := r.rangesSettled(m) && !r.metaBusy
	planner.MetaLayout(r.members).Unsettled(r.meta(), func(i int) { settled = settled && r.members[i].NodeID != m.NodeId })
	return settled
}

// nextMetaStep plans the meta group like a range, with two exceptions. A member gets its
// replica as soon as it has started, because only then can it be heard. A leaving member
// keeps its replica until it has no other, so that its liveness stays known.
func (r *reconciler) nextMetaStep(list *placementpb.NodeList, progress []*rangepb.ReplicaProgress) MetaStep {
	if r.metaBusy {
		return MetaStep{}
	}
	var members []planner.Member
	for i, m := range r.members {
		switch replica := r.metaGroup.ReplicaOn(m.NodeID); {
		case replica == nil:
			m.Heard = !m.Down
		case replica.Learner && m.Role.Leaving() && !r.rangesSettled(list.Nodes[i]):
			continue
		}
		if r.paused {
			m.Zone = "" // Spreading the votes is automatic balancing.
		}
		members = append(members, m)
	}
	change, _ := planner.MetaLayout(members).Next(r.meta())
	if change == nil {
		return MetaStep{}
	}
	change.ReplicaId = list.MetaReplica(change.NodeId)
	// A new learner changes no quorum, and its entry commits whenever any other does.
	if change.Kind != rangepb.ReplicaChange_KIND_ADD_LEARNER {
		after, err := r.metaGroup.After(change)
		if err != nil || !change.KeepsQuorum(progress) || !quorumRegistered(after, list.Nodes) {
			return MetaStep{}
		}
	}
	if !slices.ContainsFunc(progress, func(p *rangepb.ReplicaProgress) bool { return p.Leader && p.ReplicaId == change.ReplicaId }) {
		return MetaStep{Change: change}
	}
	var step MetaStep
	for _, p := range progress {
		if m := list.Get(list.MetaNode(p.ReplicaId)); m != nil && m.Role == roleVoter && !p.Leader && !p.Learner && p.Heard && p.CaughtUp {
			if step.TransferTo = p.ReplicaId; !m.Draining {
				break
			}
		}
	}
	return step
}

// countUnsettled counts, for each member, the ranges that do not match its role yet.
func (s *Sequencer) countUnsettled() []int {
	r := &s.reconciler
	counts := make([]int, len(r.members))
	s.directory.all(func(x *ledger) {
		changing := -1
		if in := x.replicas.intent; in != nil && !s.partOfMove(x, in.Change) {
			if changing = r.index(in.Change.NodeId); changing >= 0 {
				counts[changing]++
			}
		}
		r.ranges.Unsettled(x.group(false), func(i int) {
			if i != changing {
				counts[i]++
			}
		})
	})
	return counts
}

// partOfMove reports whether a change belongs to a move, and so to no member's job. A member
// that is leaving waits for every change that concerns it.
func (s *Sequencer) partOfMove(x *ledger, c *rangepb.ReplicaChange) bool {
	incoming, _ := x.desc.Move()
	m, _ := s.reconciler.member(c.NodeId)
	return (incoming != nil || c.Replaces != 0) && m.Role == roleVoter
}

// survivesWithout reports whether every Raft group keeps a live quorum without a member.
func (s *Sequencer) survivesWithout(nodeID uint64) bool {
	r := &s.reconciler
	survives := planner.MetaLayout(r.members).SurvivesWithout(r.metaGroup, nodeID)
	s.directory.all(func(x *ledger) { survives = survives && r.ranges.SurvivesWithout(x.desc, nodeID) })
	return survives
}

// jobs lists the members whose replicas still have to change.
func (s *Sequencer) jobs() (jobs []*placementpb.Job) {
	r := &s.reconciler
	if s.version.committed.Number() < placementpb.Version2 {
		return nil
	}
	counts := s.countUnsettled()
	planner.MetaLayout(r.members).Unsettled(r.meta(), func(i int) { counts[i]++ })
	for i, m := range r.members {
		kind := placementpb.Job_KIND_REPLICATE
		switch {
		case m.Role.Leaving():
			kind = placementpb.Job_KIND_REMOVE
		case m.Role == rolePromoting:
			kind = placementpb.Job_KIND_PROMOTE
		case counts[i] == 0:
			continue
		}
		jobs = append(jobs, &placementpb.Job{
			Kind: kind, NodeId: m.NodeID, Remaining: uint64(counts[i]), Total: uint64(s.directory.len() + 1),
			Started: s.membership.committed.Get(m.NodeID).Started(), Down: m.Down,
		})
	}
	return jobs
}

// tickReconciler polls the active ranges, and undoes promotions that nobody asks for any more.
func (s *Sequencer) tickReconciler() {
	r := &s.reconciler
	r.due = true
	s.planning.now += planner.Millis(s.cfg.TickMillis)
	s.tickRanges()
	s.tickMerges()
	for _, m := range s.membership.proposed {
		if m.Role != rolePromoting {
			delete(r.promotionAge, m.NodeId)
		} else if r.promotionAge[m.NodeId]++; r.promotionAge[m.NodeId] >= s.cfg.PromoteTicks {
			s.proposeMember(withRole(m, roleLearner))
		}
	}
}
