package control

import (
	"cmp"
	"math"
	"slices"

	"github.com/hawser-kv/hawser/placement/planner"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// stallAfter is how long a move waits for a destination that is down.
const stallAfter = planner.Minute

// view is everything that the controller knows, apart from the ranges. A snapshot has a copy.
type view struct {
	cfg     Config
	records func() Records
	// now is the time since the sequencer began to serve.
	now planner.Millis
	// changes counts those of the members, their liveness, the settings and the rebalance.
	changes uint64

	// members are the committed members and their liveness, as of the last Reconcile.
	// Liveness is what the meta group's leader hears, and in a compact group also what Presence does.
	members []planner.Member
	layout  planner.Layout
	// generation, version, rules, replicas and wasPaused are as of that Reconcile too.
	generation uint64
	version    placementpb.Version
	rules      *placementpb.Rules
	replicas   int
	wasPaused  bool
	stores     map[uint64]store
	// meta describes the meta group like a range. Its Desc is nil before the first Reconcile.
	meta     planner.Group
	metaBusy bool
	// metaLeader is the sequencer's node.
	metaLeader uint64
	// compactMeta says that the group is compact (compactmeta.go).
	compactMeta bool

	// readsCountUntil is the time until which reads are part of the ranges' load.
	readsCountUntil planner.Millis
	// shortOfCPUUntil is the time until which a saturated CPU is remembered.
	shortOfCPUUntil planner.Millis

	rebalance rebalance
}

// rebalance is the state of the newest request to rebalance.
type rebalance struct {
	outcome placementpb.PlacementOutcome
	// stoppedBy says why it has ended before it was complete.
	stoppedBy string
	// remaining is the newest forecast, or nil.
	remaining *placementpb.PlacementJob
}

func (v *view) rebalancing() bool { return v.rebalance.outcome == outcomePending }

// setRebalance begins or ends a rebalance.
func (v *view) setRebalance(r rebalance) {
	if v.rebalancing() && r.outcome != outcomePending && v.cfg.RebalanceEnded != nil {
		v.cfg.RebalanceEnded(r.stoppedBy)
	}
	v.rebalance = r
	v.changes++
}

// announce tells Config.Decided of an order for a range.
func (v *view) announce(kind placementpb.PlacementJob_Kind, rangeID uint64, o planner.Order) {
	if v.cfg.Decided != nil {
		v.cfg.Decided(&placementpb.PlacementJob{Kind: kind, RangeId: rangeID, NodeId: o.From, TargetNodeId: o.To, Reason: o.Reason, Detail: o.Detail})
	}
}

func (v *view) settings() *placementpb.Settings {
	return v.records().Committed.GetHeader().GetSettings().WithDefaults()
}

// layoutOf returns the layout of the ranges among some members.
func (v *view) layoutOf(members []planner.Member) planner.Layout {
	return planner.RangeLayout(members, v.replicas).WithRules(v.rules).WithJointMoves(v.version >= placementpb.RulesVersion)
}

func milliseconds(n uint64) planner.Millis {
	return planner.Millis(min(n, math.MaxInt64))
}

// paused reports whether only requested work may begin.
func (v *view) paused() bool {
	return v.records().Committed.GetHeader().GetSettings().GetPlannerOff() && !v.rebalancing()
}

// replicaTarget returns the most voters that a range gets under a member list. A restored default rule that
// limits its members keeps its number, unless --replicas names another.
func (v *view) replicaTarget(list *placementpb.NodeList) int {
	if n := list.GetHeader().GetReplicas(); n > 0 {
		return int(n)
	}
	if v.cfg.AskedReplicas == 0 && list.Rules().For(nil).LimitsMembers() {
		return cmp.Or(int(list.Header.Settings.GetAskedReplicas()), v.cfg.Replicas)
	}
	return v.cfg.Replicas
}

// overdue reports whether a member has failed for longer than repair-after.
func (v *view) overdue(nodeID uint64) bool {
	return v.hasFailedFor(nodeID, milliseconds(v.settings().GetRepairAfterMs()))
}

// nearlyOverdue reports the same for half of that time.
func (v *view) nearlyOverdue(nodeID uint64) bool {
	return v.hasFailedFor(nodeID, milliseconds(v.settings().GetRepairAfterMs())/2)
}

// hasFailedFor reports whether a member has been down for some time, or has had a voter that no snapshot reaches. A time of 0 never ends.
func (v *view) hasFailedFor(nodeID uint64, length planner.Millis) bool {
	st := v.stores[nodeID]
	failing := st.fitness.behind.length(v.now)
	if st.down {
		failing = max(failing, v.now-st.downSince)
	}
	return length > 0 && failing >= length
}

// observe updates the members and the meta group, and reports whether the members have changed.
func (v *view) observe(list *placementpb.NodeList, progress []*rangepb.ReplicaProgress, presence *Presence, busy bool) (changed bool) {
	paused := v.paused()
	v.meta, v.metaBusy = planner.Group{Desc: &rangepb.RangeDescriptor{}}, busy
	v.compactMeta = compactsMeta(list)
	members := make([]planner.Member, len(list.Nodes))
	presence.answering = presence.answering[:0]
	for i, n := range list.Nodes {
		m := &members[i]
		*m = planner.Member{NodeID: n.NodeId, Role: n.Role, Zone: n.Zone, Node: n, Draining: n.Draining, Down: !n.Started()}
		if v.compactMeta && n.Started() {
			m.Heard, m.Down = presence.of(n.NodeId)
		}
		id := list.MetaReplica(n.NodeId)
		at := slices.IndexFunc(progress, func(p *rangepb.ReplicaProgress) bool { return p.ReplicaId == id })
		if at < 0 {
			continue
		}
		p := progress[at]
		if p.Leader {
			v.metaLeader = n.NodeId
		}
		if p.Heard && !p.Late {
			presence.answering = append(presence.answering, n.NodeId)
		}
		// A learner that was just added has not answered Raft yet. Raft alone judges a voter.
		if !p.Learner || !m.Heard {
			m.Heard, m.Down = p.Heard, p.Down || m.Down && !p.Heard
		}
		v.meta.Desc.Replicas = append(v.meta.Desc.Replicas, &rangepb.Replica{NodeId: n.NodeId, ReplicaId: id, Learner: p.Learner})
		if p.CaughtUp {
			v.meta.CaughtUp = append(v.meta.CaughtUp, n.NodeId)
		}
	}
	for i := range members {
		m := &members[i]
		st := v.stores[m.NodeID]
		st.fitness.judge(m, v.now, v.timeouts(stallTimeouts))
		if m.Down && !st.down || m.Heard {
			st.down, st.downSince = m.Down, v.now
		}
		if !st.copiesMeta {
			st.copiesSince = v.now
		}
		st.copiesMeta = v.meta.Desc.ReplicaOn(m.NodeID).GetLearner() && !slices.Contains(v.meta.CaughtUp, m.NodeID)
		v.stores[m.NodeID] = st
		m.Lost = !paused && v.overdue(m.NodeID)
		m.Stalled = m.Lost || st.down && v.now-st.downSince >= stallAfter
	}
	same := slices.EqualFunc(members, v.members, func(a, b planner.Member) bool { b.Usage = a.Usage; return a == b })
	if same && v.current() {
		return false
	}
	v.generation, v.version, v.rules = list.Generation(), v.records().Version, list.Rules()
	v.replicas, v.wasPaused = v.replicaTarget(list), paused
	v.members, v.layout = members, v.layoutOf(members)
	v.changes++
	return true
}

// current reports whether the last Reconcile saw the committed members, settings and version.
func (v *view) current() bool {
	records := v.records()
	return v.generation == records.Committed.Generation() && v.version == records.Version && v.wasPaused == v.paused()
}

// unchangedSince reports whether what was derived from a snapshot's members and settings still holds.
func (v *view) unchangedSince(s *snapshot) bool {
	now, then := v.records(), s.records()
	return v.changes == s.changes &&
		now.Committed.Generation() == then.Committed.Generation() && now.Proposed.Generation() == then.Proposed.Generation()
}

func (v *view) index(nodeID uint64) int {
	return slices.IndexFunc(v.members, func(m planner.Member) bool { return m.NodeID == nodeID })
}

// member returns a member, or the zero value.
func (v *view) member(nodeID uint64) planner.Member {
	if i := v.index(nodeID); i >= 0 {
		return v.members[i]
	}
	return planner.Member{}
}

// hasQuorum reports whether a majority of a range's voters may be alive.
func (v *view) hasQuorum(d *rangepb.RangeDescriptor) bool {
	return v.layout.MayHaveQuorum(&planner.Group{Desc: d})
}

func quorum(voters int) int { return voters/2 + 1 }

// label names a member in a message.
func (v *view) label(nodeID uint64) string { return v.records().Proposed.Label(nodeID) }
