// Package catchup decides whether a node has caught up with its cluster. It counts ticks, and reads no clock.
package catchup

import (
	"cmp"
	"slices"
	"sync"

	"github.com/hawser-kv/hawser/placement/client"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// Tracker decides whether this node's replicas are recent enough for their votes to count. The
// frontier cannot tell, because the feeds of other nodes advance it too.
//
// It measures in rounds. A round notes what the local replicas must apply to reach the newest cut,
// and ends when they have. The node falls behind when a round lasts client.StallTimeouts election
// timeouts, and has caught up when one ends within a single timeout. It starts out behind. No
// round waits for a range that Excuse names. The cost follows the ranges that change. Safe for
// concurrent use.
type Tracker struct {
	nodeID        uint64
	electionTicks int
	local         Node

	// cuts has its own lock, so that a cut never waits for a read of the engine. mu comes first.
	cuts struct {
		sync.Mutex
		revision int64
		ranges   map[uint64]*rangeGoal
		// changed are the ranges that cuts have named since the round began.
		changed []*rangeGoal
	}
	mu struct {
		sync.Mutex
		caughtUp bool
		// joining: the node was added to a running cluster, and has not caught up since it started.
		// Votes that it has yet to be given count as missing.
		joining bool
		// round is nil between two rounds.
		round *round
		// reached is the position of the last round that ended.
		reached Position
		// index and applied are the highest that Indexes has returned.
		index, applied uint64
		// excused are the ranges that Excuse has set aside, ascending, and skipped has the goals that rounds have left out for it.
		excused []uint64
		skipped map[uint64]rangeGoal
	}
}

// Node is what Tracker reads of its node.
type Node interface {
	// Replica returns the epoch and the resolved revision of a local replica, zeros if it has no data.
	Replica(d *rangepb.RangeDescriptor) (epoch uint64, resolved int64)
	// Span returns the keys that the local replica of a range holds, if there is one.
	Span(rangeID uint64) (span rangepb.Span, ok bool)
	Corrupt(rangeID uint64) bool
	// MetaIndexes returns the highest index of the meta group that is known to be committed, and
	// the applied one.
	MetaIndexes() (committed, applied uint64)
	MetaVoters() []uint64
	Members() *placementpb.NodeList
	// CutOff reports whether the sequencer has been silent for so long that the cuts mean nothing.
	CutOff() bool
}

// Position is a point in the history of the keyspace and of the meta group.
type Position struct {
	Revision  int64
	MetaIndex uint64
}

// rangeGoal is a range and its last revision, as of some cut.
type rangeGoal struct {
	desc     *rangepb.RangeDescriptor
	revision int64
	changed  bool
}

type round struct {
	goal Position
	// pending are the goals that were not seen to be reached. They are checked from the end.
	pending []rangeGoal
	ticks   int
	// unnudged is how many of pending the current pass of nudges has yet to visit.
	unnudged int
}

// State is the verdict at one moment.
type State struct {
	Behind bool
	// Undecided: the node is behind, but the current round may still end in time.
	Undecided bool
	// Reached is the position of the last round that ended.
	Reached Position
}

// maxSplitNudges bounds the nudges of one tick.
const maxSplitNudges = 16

// New returns the tracker of a node. joined says that it was added to a running cluster.
func New(nodeID uint64, electionTicks int, joined bool, local Node) *Tracker {
	u := &Tracker{nodeID: nodeID, electionTicks: electionTicks, local: local}
	u.mu.joining, u.mu.skipped = joined, map[uint64]rangeGoal{}
	return u
}

// Cut takes the next cut of the sequencer.
func (u *Tracker) Cut(c *placementpb.Cut) {
	s := &u.cuts
	s.Lock()
	defer s.Unlock()
	if c.First || s.ranges == nil {
		s.ranges, s.changed = make(map[uint64]*rangeGoal, len(c.Descriptors)), nil
	}
	s.revision = c.Revision
	note := func(g *rangeGoal) {
		if !g.changed {
			g.changed, s.changed = true, append(s.changed, g)
		}
	}
	for _, d := range c.Descriptors {
		if s.ranges[d.RangeId] == nil {
			s.ranges[d.RangeId] = &rangeGoal{}
		}
		s.ranges[d.RangeId].desc = d
		note(s.ranges[d.RangeId])
	}
	for _, id := range c.Removed {
		delete(s.ranges, id)
	}
	for _, m := range c.Marks {
		if g := s.ranges[m.RangeId]; g != nil {
			g.revision = max(g.revision, m.Revision)
			note(g)
		}
	}
}

// Tick passes one heartbeat interval, and returns the ranges to nudge.
func (u *Tracker) Tick() (nudge []uint64) {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.advanceLocked()
	r := u.mu.round
	if r == nil {
		return nil
	}
	if r.ticks++; r.ticks >= client.StallTimeouts*u.electionTicks {
		u.mu.caughtUp = false
	}
	// The frontier nudges a quiesced range that has missed writes, but not one that has only missed
	// a split. The pause between two passes doubles.
	if n := r.ticks / u.electionTicks; r.unnudged == 0 && r.ticks%u.electionTicks == 0 && (n&(n-1) == 0 || n%32 == 0) {
		r.unnudged = len(r.pending)
	}
	for r.unnudged = min(r.unnudged, len(r.pending)); r.unnudged > 0 && len(nudge) < maxSplitNudges; r.unnudged-- {
		g := r.pending[r.unnudged-1]
		if epoch, _ := u.local.Replica(g.desc); epoch < g.desc.Epoch && g.desc.HasVoterOn(u.nodeID) && !u.reachedLocked(g) {
			nudge = append(nudge, g.desc.RangeId)
		}
	}
	return nudge
}

// advanceLocked ends the current round if it can, and then tries the same with a new one.
func (u *Tracker) advanceLocked() {
	cutOff := u.local.CutOff()
	if cutOff {
		u.mu.caughtUp = false
	}
	for fresh := false; !fresh; {
		if fresh = u.mu.round == nil; fresh {
			u.mu.round = u.newRound()
		}
		r := u.mu.round
		if r == nil || !u.endsLocked(r) {
			return
		}
		u.mu.round, u.mu.reached = nil, r.goal
		if r.ticks < u.electionTicks && !cutOff {
			u.mu.caughtUp, u.mu.joining = true, false
		}
	}
}

// newRound returns nil before the first cut.
func (u *Tracker) newRound() *round {
	committed, _ := u.local.MetaIndexes()
	s := &u.cuts
	s.Lock()
	defer s.Unlock()
	if s.ranges == nil {
		return nil
	}
	r := &round{goal: Position{s.revision, committed}, pending: make([]rangeGoal, len(s.changed))}
	for i, g := range s.changed {
		g.changed, r.pending[i] = false, *g
	}
	s.changed = s.changed[:0]
	return r
}

func (u *Tracker) endsLocked(r *round) bool {
	for len(r.pending) > 0 {
		last := len(r.pending) - 1
		if g := r.pending[last]; !u.reachedLocked(g) && !u.skipLocked(g) {
			return false
		}
		r.pending = r.pending[:last]
	}
	_, applied := u.local.MetaIndexes()
	return applied >= r.goal.MetaIndex && !(u.mu.joining && u.awaitsMetaVote())
}

// reachedLocked reports whether this node has done its part in a range. A replica that is being
// moved here has no vote yet, a corrupt one raises an alarm, and an only one lags behind no other.
func (u *Tracker) reachedLocked(g rangeGoal) bool {
	d := u.descriptor(g.desc.RangeId)
	if d == nil || u.local.Corrupt(d.RangeId) {
		return true
	}
	if u.mu.joining && u.awaitsReplica(d) {
		return false
	}
	mine := d.ReplicaOn(u.nodeID)
	if mine == nil || len(d.Replicas) == 1 || mine.Learner && !u.local.Members().Get(u.nodeID).GetRole().IsLearner() {
		return true
	}
	epoch, resolved := u.local.Replica(d)
	return epoch >= g.desc.Epoch && resolved >= g.revision
}

// descriptor returns a range as of the newest cut, or nil.
func (u *Tracker) descriptor(rangeID uint64) *rangepb.RangeDescriptor {
	u.cuts.Lock()
	defer u.cuts.Unlock()
	if g := u.cuts.ranges[rangeID]; g != nil {
		return g.desc
	}
	return nil
}

// awaitsReplica reports whether a range is below the target of its rule and lacks what this node could add: a
// vote, or a copy if the node is a learner.
func (u *Tracker) awaitsReplica(d *rangepb.RangeDescriptor) bool {
	members := u.local.Members()
	self, rule := members.Get(u.nodeID), members.Rules().For(d.Start)
	target := int(cmp.Or(rule.GetReplicas(), members.GetHeader().GetReplicas()))
	switch {
	case self == nil || self.Draining || self.Role.Leaving() || !rule.Admits(self):
		return false
	case self.Role.IsLearner():
		return d.ReplicaOn(u.nodeID) == nil && len(d.Replicas) < target
	}
	return !d.HasVoterOn(u.nodeID) && len(d.Voters()) < target
}

func (u *Tracker) awaitsMetaVote() bool {
	members, voters := u.local.Members(), u.local.MetaVoters()
	self := members.Get(u.nodeID)
	return self != nil && self.Role == placementpb.MemberRole_MEMBER_ROLE_VOTER && !self.Draining &&
		len(voters) < placementpb.MaxMetaVoters && !slices.Contains(voters, members.MetaReplica(u.nodeID))
}

// State returns the verdict.
func (u *Tracker) State() State {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.advanceLocked()
	behind, r := u.behindLocked(), u.mu.round
	return State{Behind: behind, Undecided: behind && r != nil && r.ticks < u.electionTicks, Reached: u.mu.reached}
}

// behindLocked is false for a node that is cut off and has all that it knows of. That node reports
// a missing leader instead.
func (u *Tracker) behindLocked() bool {
	return !u.mu.caughtUp && (u.mu.round != nil || !u.local.CutOff())
}

// Lagging returns whether the node is behind, and if so the ranges that it waits for, ascending.
func (u *Tracker) Lagging() (behind bool, ranges []uint64) {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.advanceLocked()
	if !u.behindLocked() {
		return false, nil
	}
	for _, g := range u.unreachedLocked() {
		ranges = append(ranges, g.desc.RangeId)
	}
	slices.Sort(ranges)
	return true, slices.Compact(ranges)
}

// unreachedLocked returns the goals that the current round waits for. For a round that the meta group
// alone has held up for an election timeout, it returns those that the next round would wait for.
func (u *Tracker) unreachedLocked() []rangeGoal {
	r := u.mu.round
	if r == nil {
		return nil
	}
	goals := slices.Clone(r.pending)
	if len(goals) == 0 && r.ticks >= u.electionTicks {
		u.cuts.Lock()
		for _, g := range u.cuts.changed {
			goals = append(goals, *g)
		}
		u.cuts.Unlock()
	}
	return slices.DeleteFunc(goals, func(g rangeGoal) bool { return u.reachedLocked(g) || u.skipLocked(g) })
}

// Indexes returns the Raft indexes of Status, given the newest known revision. Each is the meta
// group's index plus a revision, and never decreases. On a node that is behind, the committed index
// stays just above the applied one, because scripts compare it between members.
func (u *Tracker) Indexes(revision int64) (index, applied uint64) {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.advanceLocked()
	complete := u.mu.reached.Revision
	if r := u.mu.round; r != nil {
		lowest := r.goal.Revision
		for _, g := range u.unreachedLocked() {
			_, resolved := u.local.Replica(g.desc)
			lowest = min(lowest, resolved)
		}
		complete = max(complete, lowest)
	}
	metaCommitted, metaApplied := u.local.MetaIndexes()
	u.mu.applied = max(u.mu.applied, metaApplied+uint64(complete))
	index = metaCommitted + uint64(revision)
	if u.behindLocked() {
		index = min(index, u.mu.applied+1)
	}
	u.mu.index = max(u.mu.index, index, u.mu.applied)
	return u.mu.index, u.mu.applied
}
