package planner

import (
	"slices"

	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// Limits of the work in progress.
const (
	// maxMoves is for the whole cluster, and counts repairs and drains, which go first.
	maxMoves = 32
	// A member receives two ranges at a time, or up to maxIncoming while they are smaller than
	// smallBytes together.
	maxIncoming = 8
	smallBytes  = 64 << 20
	// maxOutgoing is how many moves a leader takes part in while a member is busy. It sends two
	// snapshots at a time, and a range that waits for one can neither split nor change its leader.
	maxOutgoing = 2
	// maxSplits and maxMerges are per step.
	maxSplits = 16
	maxMerges = 8
)

// PieceBytes is the size to which a range is cut before it is copied. It bounds what a failed copy wastes, and lets
// several members work on one span.
const PieceBytes = 256 << 20

// Millis is a span of time, counted in the sequencer's ticks.
type Millis int64

// Units of Millis.
const (
	Second Millis = 1000
	Minute        = 60 * Second
)

// Cluster is everything that a plan depends on.
type Cluster struct {
	// Members have no usage yet, except their space and utilization as they last reported them.
	Members []Member
	// Replicas is the most voters that a range gets, unless a rule says otherwise. Rules may be nil.
	Replicas int
	Rules    *placementpb.Rules
	// Ranges are in key order.
	Ranges []Range

	// MaxBytes is the size above which a range is split, or 0.
	MaxBytes int64
	// MergeAfter is 0 if ranges are merged only on request.
	MergeAfter Millis
	// Paused leaves only the work that an operator asked for.
	Paused bool
	// Thorough also corrects an imbalance that is too small to be worth moves by itself, and
	// moves pinned ranges.
	Thorough bool
	// Upgrading is set until the cluster version is raised. No range then moves only to make the layout simpler.
	Upgrading bool
}

// Layout returns the layout of the cluster's ranges, with a copy of its members.
func (c *Cluster) Layout() Layout {
	return RangeLayout(slices.Clone(c.Members), c.Replicas).WithRules(c.Rules)
}

// Range is a range as the planner sees it.
type Range struct {
	Group
	// Load is the work that it causes on each replica, in small writes per second.
	Load float64
	// MaxBytes, unless it is 0, is a size limit for the sake of its snapshots.
	MaxBytes int64
	// BuriesSplits: it is being written, and its log has splits that a lagging voter needs. Once that log is
	// dropped, the voter needs snapshots of all the ranges that were split off.
	BuriesSplits bool
	// Outgrown: a voter has missed so much of it that a new copy takes about as long as its replay.
	Outgrown bool
	// Refused: a member has refused its snapshot as too large, so it is split, even during a copy.
	Refused bool
	// LoadAtMove is what Load was when a plan last moved it, if a link was full then, or else 0.
	LoadAtMove float64
	// BytesAtSpread is what Bytes was when a plan last placed it for its load, or 0.
	BytesAtSpread int64
	// Leader is the node that last led it, or 0.
	Leader uint64
	// Calm is the time since it was last split or busy.
	Calm Millis
	// Fresh: its span is so new that Load is mostly an estimate.
	Fresh bool
	// Sized is set if Bytes is at least an estimate, and Measured if it is for the current span.
	Sized, Measured bool
	// Overloaded: it saturates its worker, and a split would help.
	Overloaded bool
	// Indivisible: splits by load have failed lately. Uncuttable: those by size have.
	Indivisible, Uncuttable bool
	// EvenlyLoaded: a trim has lately found no cold keys in it.
	EvenlyLoaded bool
	// SplitOrdered: a split was ordered recently and has not happened.
	SplitOrdered bool
	// Divided: its start was made by a Split with Divides.
	Divided bool
	// Pinned: an operator placed it recently.
	Pinned bool
	// StartPinned overrides Desc.AutomaticStart: an operator has since asked for that boundary.
	StartPinned bool
	// MergeRequested: an operator wants it merged with the next range. Merging: a merge of
	// which it is a part has begun.
	MergeRequested, Merging bool
	// MergeDeferred: an attempt to merge it with the next range was given up recently.
	MergeDeferred bool
}

// The kinds of an Action that no job has.
const (
	// KindAbandon gives up the move of a range.
	KindAbandon placementpb.PlacementJob_Kind = -1
	// KindGoal replaces the Group.Goal that the caller passes to later plans. Forgetting goals is safe, and may waste moves.
	KindGoal placementpb.PlacementJob_Kind = -2
)

// Action is a split, a move, a merge with the next range, KindAbandon or KindGoal.
type Action struct {
	Kind placementpb.PlacementJob_Kind
	// Range is an index into Cluster.Ranges.
	Range int
	// From and To are the nodes of a move. Every kind has a reason.
	Order
	// Load is the range's, for a move that begins while a link is full. Any other gives way to the splits for a link that fills later.
	Load  float64
	Split Split
	// Goal is for KindGoal, and nil if the range has none any more.
	Goal *Goal
}

// Plan returns the goals, splits, moves and merges to begin now. Repairs, drains, rules and the replica
// target must not wait for a plan, so Layout.Next begins their copies; Plan only cuts their ranges and
// gives them goals. It changes nothing in c, and the same c gives the same plan.
func Plan(c *Cluster) []Action { return newStep(c, true).plan() }

// step is the state of one call of Plan.
type step struct {
	*Cluster
	layout Layout
	// afterLosses is the layout in which the members that are nearly lost are lost, or nil if there are none.
	afterLosses *Layout
	// paced applies the limits of the work in progress.
	paced bool
	// free marks the ranges that are steady, have only live replicas, and have no action yet.
	free []bool
	// goals are those of the ranges, as this step has left them so far.
	goals []*Goal
	// moves counts the ranges whose replicas are changing, and incoming those for each member.
	moves    int
	incoming map[uint64]traffic
	// outgoing counts the moves that may still need a snapshot, by leader.
	outgoing map[uint64]int
	// routes has the leader and the destination of each move.
	routes  map[route]bool
	unsized int
	// repairing is set while some range is being repaired, or could be. No optional move begins.
	repairing bool
	heat      heat
	// scale is the result of scaleOf.
	scale float64
	// domains are the ranges of each rule, and domainOf has that of each range.
	domains  []*domain
	domainOf []*domain
	actions  []Action
}

type route struct{ leader, to uint64 }

type traffic struct {
	ranges int
	bytes  int64
}

func newStep(c *Cluster, paced bool) *step {
	s := &step{
		Cluster: c, layout: c.Layout(), paced: paced, free: make([]bool, len(c.Ranges)), goals: make([]*Goal, len(c.Ranges)),
		incoming: map[uint64]traffic{}, outgoing: map[uint64]int{}, routes: map[route]bool{}, scale: scaleOf(c.Members),
	}
	allHeard := !slices.ContainsFunc(c.Members, func(m Member) bool { return !m.Heard })
	for i := range c.Ranges {
		r := &c.Ranges[i]
		s.goals[i] = r.Goal
		s.layout.Count(&r.Group, r.Load)
		// A range without a quorum may never report its size, and its move takes no place.
		s.unsized += count(!r.Sized && s.layout.MayHaveQuorum(&r.Group))
		if _, to := r.PendingMove(); to == 0 {
			s.free[i] = !r.Merging && s.layout.Steady(&r.Group) && (allHeard || s.layout.AllHeard(r.Desc))
		} else if s.layout.MayHaveQuorum(&r.Group) {
			s.noteMove(r, to)
		}
	}
	for i := 0; paced && !s.repairing && i < len(c.Ranges); i++ {
		s.repairing = !s.free[i] && s.repairable(&c.Ranges[i].Group)
	}
	s.afterLosses = s.layout.withLosses()
	s.heat = s.measureHeat()
	s.sortIntoDomains()
	return s
}

// AllHeard reports whether every replica of a range is on a live member.
func (l Layout) AllHeard(d *rangepb.RangeDescriptor) bool {
	return !slices.ContainsFunc(d.Replicas, func(r *rangepb.Replica) bool {
		m := l.member(r.NodeId)
		return m == nil || !m.Heard
	})
}

// plan returns the actions of the step. The changes of goals come first, since a split divides its range's.
func (s *step) plan() []Action {
	s.abandonMoves()
	s.reviewGoals()
	if s.balances() {
		s.draftGoals()
	}
	s.split()
	s.replaceOutgrown()
	s.pursueGoals()
	s.merge()
	return append(s.changedGoals(), s.actions...)
}

// balances reports whether the step may give ranges new goals. A new sequencer waits for the sizes of nearly all
// ranges. A member that is joining would outdate the goals at once.
func (s *step) balances() bool {
	return !s.Paused && s.unsized <= len(s.Ranges)/100 && countMembers(s.layout.members, (*Member).isExpected) == 0
}

func (s *step) saturated() bool {
	return s.paced && s.moves >= maxMoves || !s.paced && len(s.actions) >= MaxForecast
}

// canReceive reports whether another move to a member may begin. Over full links even small copies are
// slow, and those beyond the receiver's slots would only keep their senders from other members.
func (s *step) canReceive(m *Member) bool {
	t := s.incoming[m.NodeID]
	quick := !s.heat.linkFull && t.ranges < maxIncoming && t.bytes < smallBytes
	return m.Heard && !s.saturated() && (!s.paced || !m.Unreported && (t.ranges < 2 || quick))
}

// canSend reports whether the leader of a range may begin another move for balance.
func (s *step) canSend(r *Range) bool {
	return !s.paced || !s.heat.busy || r.Leader == 0 || s.outgoing[r.Leader] < maxOutgoing
}

// sharesRoute reports whether a copy of a range to a member would use the connections of another one,
// while links are full. Connections share a link evenly, so both would take twice as long.
func (s *step) sharesRoute(r *Range, to *Member) bool {
	return s.paced && s.heat.linkFull && r.Leader != 0 && s.routes[route{r.Leader, to.NodeID}]
}

// noteMove counts a move against the limits of the work in progress.
func (s *step) noteMove(r *Range, to uint64) {
	if replica := r.Desc.ReplicaOn(to); replica == nil || replica.Learner && !slices.Contains(r.CaughtUp, to) {
		s.outgoing[r.Leader]++
	}
	s.routes[route{r.Leader, to}] = true
	t := s.incoming[to]
	s.moves, s.incoming[to] = s.moves+1, traffic{t.ranges + 1, t.bytes + r.Bytes}
}

// move orders a move that Layout.Judge has passed.
func (s *step) move(i int, from, to *Member, cause Cause) {
	r := &s.Ranges[i]
	s.free[i] = false
	s.noteMove(r, to.NodeID)
	s.layout.shift(&r.Group, r.Load, from, to)
	order := Order{From: from.NodeID, To: to.NodeID, Cause: cause}
	action := Action{Kind: placementpb.PlacementJob_KIND_MOVE, Range: i, Order: order}
	if s.heat.linkFull {
		action.Load = r.Load
	}
	s.actions = append(s.actions, action)
}
