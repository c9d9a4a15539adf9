package planner

import (
	"cmp"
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

// Millis is a span of time, counted in the sequencer's ticks.
type Millis int64

// Units of Millis.
const (
	Second Millis = 1000
	Minute        = 60 * Second
)

// Cluster is everything that a plan depends on.
type Cluster struct {
	// Members have no usage yet, except Room and Excess as they last reported them.
	Members []Member
	// Replicas is the most voters that a range gets.
	Replicas int
	// Ranges are in key order.
	Ranges []Range

	MaxBytes int64
	// MergeAfter is 0 if ranges are merged only on request.
	MergeAfter Millis
	// Paused leaves only the merges that an operator asked for.
	Paused bool
	// Thorough also corrects an imbalance that is too small to be worth moves by itself, and
	// moves pinned ranges.
	Thorough bool
	// Copysets limits the members with which a member shares ranges. A small cluster ignores it.
	Copysets bool

	// Now is the time of the plan, and Trial the result of Trial.After for the last one.
	Now   Millis
	Trial Trial
	// Crossings counts the transactions so far that have crossed boundaries with Range.DividedAt, and no others.
	Crossings uint64
}

// Layout returns the layout of the cluster's ranges, with a copy of its members.
func (c *Cluster) Layout() Layout {
	return RangeLayout(slices.Clone(c.Members), c.Replicas).WithCopysets(c.Copysets)
}

// Range is a range as the planner sees it.
type Range struct {
	Group
	// Load is the work that it causes on each replica, in small writes per second.
	Load float64
	// Rate is the work of its writes and of all its reads in the last seconds, in the same unit.
	Rate float64
	// MaxBytes replaces Cluster.MaxBytes for it, unless it is 0.
	MaxBytes int64
	// Refused: a member has refused its snapshot as too large, so it is split, even during a move.
	Refused bool
	// DividedAt is when a split with Action.Parts made its start, or 0.
	DividedAt Millis
	// LoadAtMove is what Load was when a plan last moved it, or 0.
	LoadAtMove float64
	// Leader is the node that last led it, or 0.
	Leader uint64
	// Calm is the time since it was last split or busy.
	Calm Millis
	// Sized is set if Bytes is at least an estimate, and Measured if it is for the current span.
	Sized, Measured bool
	// Overloaded: it saturates its worker, and a split would help.
	Overloaded bool
	// Indivisible: splits by load have failed lately.
	Indivisible bool
	// SplitOrdered: a split was ordered recently and has not happened.
	SplitOrdered bool
	// Pinned: an operator placed it recently.
	Pinned bool
	// StartPinned overrides Desc.AutomaticStart: an operator has since asked for that boundary.
	StartPinned bool
	// MergeRequested: an operator wants it merged with the next range. Merging: a merge of
	// which it is a part has begun.
	MergeRequested, Merging bool
	// MergeDeferred: an attempt to merge it with the next range was given up recently.
	MergeDeferred bool
	// Goal is what the last plan gave it with KindGoal, or nil.
	Goal *Goal
}

// Action is a split, a move, a merge with the next range, KindAbandon or KindGoal.
type Action struct {
	Kind placementpb.PlacementJob_Kind
	// Range is an index into Cluster.Ranges.
	Range int
	// From and To are the nodes of a move.
	Order
	// Load is the range's, for a move.
	Load float64
	// Parts is set for a split that is to relieve a CPU or a worker. The range has that many parts of the
	// load, of which the left side gets half, rounded down. Such a split must cut few transactions.
	Parts int
	// Goal is set for KindGoal.
	Goal *Goal
}

// Plan returns the splits, moves and merges to begin now. Repairs, drains and the replica
// target need no choice between ranges, so Layout.Next begins those; Plan leaves the ranges
// concerned alone. It changes nothing in c, and the same c gives the same plan.
func Plan(c *Cluster) []Action { return newStep(c, true).plan() }

// step is the state of one call of Plan.
type step struct {
	*Cluster
	layout Layout
	// paced applies the limits of the work in progress.
	paced bool
	// free marks the ranges that are steady, have only live replicas, and have no action yet.
	free []bool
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
	// occupied are the members that take part in the move of a large range.
	occupied []uint64
	// dividing is the load of the hot ranges that are about to be split, and coarsest that of the hottest.
	dividing, coarsest float64
	actions            []Action
}

type route struct{ leader, to uint64 }

type traffic struct {
	ranges int
	bytes  int64
}

func newStep(c *Cluster, paced bool) *step {
	s := &step{
		Cluster: c, layout: c.Layout(), paced: paced,
		free: make([]bool, len(c.Ranges)), incoming: map[uint64]traffic{}, outgoing: map[uint64]int{}, routes: map[route]bool{},
	}
	allHeard := !slices.ContainsFunc(c.Members, func(m Member) bool { return !m.Heard })
	for i := range c.Ranges {
		r := &c.Ranges[i]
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
	s.heat = s.measureHeat()
	return s
}

// AllHeard reports whether every replica of a range is on a live member.
func (l Layout) AllHeard(d *rangepb.RangeDescriptor) bool {
	return !slices.ContainsFunc(d.Replicas, func(r *rangepb.Replica) bool {
		m := l.member(r.NodeId)
		return m == nil || !m.Heard
	})
}

// maxBytes returns the size above which a range is split.
func (s *step) maxBytes(r *Range) int64 { return cmp.Or(r.MaxBytes, s.MaxBytes) }

// plan returns the actions of the step.
func (s *step) plan() []Action {
	s.abandonMoves()
	if !s.Paused {
		s.separate()
		s.split()
	}
	// Ranges that are to be merged are placed first, or balancing would separate them again.
	s.merge()
	// A new sequencer waits for the sizes of nearly all ranges.
	if !s.Paused && s.unsized <= len(s.Ranges)/100 {
		if !s.repairing {
			s.spreadOverZones()
		}
		for i := range s.Ranges {
			s.free[i] = s.free[i] && !s.staysPut(&s.Ranges[i])
		}
		b := newBalancer(s)
		b.run()
		if s.layout.copysets && !s.repairing {
			b.pursueGoals()
		}
	}
	return s.actions
}

// split cuts the ranges that are too large or too busy. A range that is being moved waits,
// because its new replica would need a second snapshot. So does one without a quorum. A range that is
// too coarse for balancing is not moved while its boundary is sought.
func (s *step) split() {
	splits := 0
	for i := range s.Ranges {
		r := &s.Ranges[i]
		reason, parts := rangepb.MoveReason_MOVE_REASON_BYTES, 0
		hot := s.hot(r) && !s.nearMove(r)
		if hot && r.Load > s.heat.coarse && !r.Indivisible && s.free[i] {
			s.free[i] = false
			s.dividing += r.Load
			s.coarsest = max(s.coarsest, r.Load)
		}
		switch {
		case !r.Measured || r.Merging || r.SplitOrdered:
			continue
		case r.Bytes > s.maxBytes(r), r.Refused:
		case r.Overloaded && !s.Trial.Failed() || hot:
			reason, parts = rangepb.MoveReason_MOVE_REASON_LOAD, s.parts(r)
		default:
			continue
		}
		if _, to := r.PendingMove(); to != 0 && r.Bytes <= 2*s.MaxBytes && !r.Refused || !s.layout.MayHaveQuorum(&r.Group) {
			continue
		}
		s.free[i] = false
		if splits++; !s.paced || splits <= maxSplits {
			s.actions = append(s.actions, Action{Kind: placementpb.PlacementJob_KIND_SPLIT, Range: i, Order: Order{Reason: reason}, Parts: parts})
		}
	}
}

// spreadOverZones moves a replica out of a zone that has more of the range than another could.
func (s *step) spreadOverZones() {
	var zones []string
	for i := range s.layout.members {
		if m := &s.layout.members[i]; m.accepts() && m.Room > 0 && !slices.Contains(zones, m.Zone) {
			zones = append(zones, m.Zone)
		}
	}
	if !slices.ContainsFunc(s.Members, func(m Member) bool { return m.Zone != "" }) {
		return
	}
	var used []string
	for i := range s.Ranges {
		r := &s.Ranges[i]
		if !s.movable(i) || s.saturated() {
			continue
		}
		used = used[:0]
		for _, replica := range r.Desc.Replicas {
			used = append(used, s.layout.member(replica.NodeId).Zone)
		}
		// from is the fullest member of the most crowded zone, where it has most neighbours.
		var from *Member
		most := 0
		for at, zone := range used {
			if others := occurrences(used, zone) - 1; others > 0 {
				if m := s.layout.member(r.Desc.Replicas[at].NodeId); others > most || others == most && m.Bytes > from.Bytes {
					from, most = m, others
				}
			}
		}
		if from == nil || !slices.ContainsFunc(zones, func(zone string) bool { return occurrences(used, zone) < most }) {
			continue
		}
		if to := s.layout.Destination(&r.Group, from.NodeID); to != nil && occurrences(used, to.Zone) < most {
			if s.free[i] = false; s.canReceive(to) {
				s.move(i, from, to, rangepb.MoveReason_MOVE_REASON_ZONE)
			}
		}
	}
}

// occurrences counts a zone in a list. The empty zone is never counted.
func occurrences(zones []string, zone string) (n int) {
	for _, z := range zones {
		n += count(z == zone && z != "")
	}
	return n
}

func (s *step) movable(i int) bool { return s.free[i] && (s.Thorough || !s.Ranges[i].Pinned) }

func (s *step) saturated() bool {
	return s.paced && s.moves >= maxMoves || !s.paced && len(s.actions) >= MaxForecast
}

// canReceive reports whether another move to a member may begin. Over full links even small copies are
// slow, and those beyond the receiver's slots would only keep their senders from other members.
func (s *step) canReceive(m *Member) bool {
	t := s.incoming[m.NodeID]
	quick := !s.heat.linkFull && t.ranges < maxIncoming && t.bytes < smallBytes
	return !s.saturated() && (!s.paced || !m.Unreported && (t.ranges < 2 || quick))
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

func (s *step) move(i int, from, to *Member, reason rangepb.MoveReason) {
	r := &s.Ranges[i]
	s.free[i] = false
	s.noteMove(r, to.NodeID)
	s.layout.shift(&r.Group, r.Load, from, to)
	s.actions = append(s.actions, Action{Kind: placementpb.PlacementJob_KIND_MOVE, Range: i, Order: Order{from.NodeID, to.NodeID, reason}, Load: r.Load})
}
