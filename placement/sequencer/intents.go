package sequencer

import (
	"slices"

	"github.com/hawser-kv/hawser/placement/meta"
	"github.com/hawser-kv/hawser/placement/planner"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// This file changes the replicas of ranges, one step at a time (R12):
//
//	sequencer   commit intent ─► poll ─────────────► commit the reported descriptor
//	leader                       └─► change or decline ─► report ─┘
//
// Only a report of the next replica set version ends an intent, never a timeout.

const (
	// maxActive bounds the ranges that are reconfigured at once. Each is awake, is polled on
	// every tick, and may be sending a snapshot.
	maxActive = 32
	// turnTicks is how long a range keeps its place while others wait, so that ranges
	// without a quorum do not stop the rest.
	turnTicks = 100
)

// replicaState is what the sequencer knows about the reconfiguration of one range.
type replicaState struct {
	// intent is the open one, proposed or committed. barrier is the proposal that began it.
	intent  *placementpb.ReplicaIntent
	barrier uint64
	// caughtUp are the nodes whose learners had caught up at the last report. It is immutable.
	caughtUp []uint64
	// active: the range is in reconciler.active, and has been for ticks.
	active bool
	ticks  int
	// queued: the range is in reconciler.queue.
	queued bool

	figures rangeFigures
	// corrupt are the ids of listed replicas that their nodes have reported corrupt.
	corrupt []uint64
	// order is a move that the descriptor does not show yet, and abort gives up the one that
	// it shows. mergeWith is the right neighbour that an operator wants merged into the range.
	order     *planner.Order
	abort     bool
	mergeWith uint64
	// cancelled: an operator cancelled the last move or merge.
	cancelled    bool
	pinnedUntil  planner.Millis
	splitOrders  splitOrders
	mergeBackoff mergeBackoff
}

// busy reports that the range must stay active.
func (r *replicaState) busy() bool { return r.active || r.intent != nil }

// group describes the range to the planner. Corrupt replicas are named only for a repair.
func (x *ledger) group(repair bool) planner.Group {
	r := &x.replicas
	g := planner.Group{Desc: x.desc, CaughtUp: r.caughtUp, Bytes: r.figures.bytes, Order: r.order, Abort: r.abort}
	if repair {
		g.Corrupt = r.corrupt
	}
	return g
}

// described forgets what the range's new descriptor has made obsolete.
func (x *ledger) described() {
	r := &x.replicas
	incoming, _ := x.desc.Move()
	if r.order != nil && incoming.GetNodeId() == r.order.To {
		r.order = nil
	}
	r.abort = r.abort && incoming != nil
	r.corrupt = slices.DeleteFunc(r.corrupt, func(id uint64) bool { return x.desc.Replica(id) == nil })
}

// splitPending reports whether the range's log may still lack a decided split.
func (x *ledger) splitPending() bool {
	return slices.ContainsFunc(x.decided, func(d decided) bool { return d.entry.GetSplit() != nil && !d.reporting })
}

// queueRanges counts what each member holds, and queues the ranges that need work.
func (s *Sequencer) queueRanges() {
	r := &s.reconciler
	for i := range r.members {
		r.members[i].Usage = r.store(r.members[i].NodeID).space()
	}
	s.directory.all(func(x *ledger) {
		g := x.group(false)
		r.ranges.Count(&g, x.replicas.figures.load)
		if c := x.replicas.intent.GetChange(); c.GetKind() == rangepb.ReplicaChange_KIND_ADD_LEARNER {
			r.ranges.Begin(&g, c) // the descriptor does not show it yet
		}
	})
	r.stranded = false
	s.directory.all(s.enqueue)
}

// enqueue queues a range if it needs work.
func (s *Sequencer) enqueue(x *ledger) {
	r := &s.reconciler
	g := x.group(!s.paused())
	if x.replicas.active || x.replicas.queued || x.replicas.intent == nil && r.ranges.Steady(&g) {
		return
	}
	if change, wait := r.ranges.Next(g); change == nil && !wait && x.replicas.intent == nil {
		x.replicas.order, r.stranded = nil, true
		return
	}
	x.replicas.queued, r.queue, r.due = true, append(r.queue, x), true
}

// startRanges gives free places to queued ranges.
func (s *Sequencer) startRanges() {
	r := &s.reconciler
	for len(r.queue) > 0 && len(r.active) < maxActive {
		x := r.queue[0]
		r.queue = r.queue[1:]
		x.replicas.active, x.replicas.queued, x.replicas.ticks = true, false, 0
		r.active = append(r.active, x)
		s.advance(x)
	}
}

// stopRange takes a range's place away. If it still needs work, the next scan finds it.
func (r *reconciler) stopRange(x *ledger) {
	x.replicas.active = false
	r.active = slices.DeleteFunc(r.active, func(y *ledger) bool { return y == x })
	r.stale, r.due = true, true
}

func (s *Sequencer) tickRanges() {
	r := &s.reconciler
	for _, x := range slices.Clone(r.active) {
		if x.replicas.ticks++; x.replicas.ticks >= turnTicks && len(r.queue) > 0 {
			r.stopRange(x)
		} else {
			s.advance(x)
		}
	}
}

// advance takes the next step for a range that has a place, and polls its leader.
func (s *Sequencer) advance(x *ledger) {
	if s.plan(x) && x.open && s.speech.settled(x.replicas.barrier) {
		n := s.sessions.get(x.reg.node)
		m := s.speech.to(n)
		m.Body = &placementpb.FromSequencer_ReplicaPoll{ReplicaPoll: &placementpb.ReplicaPoll{RangeId: x.id, Intent: x.replicas.intent}}
		s.speech.say(&x.outbox, n, m, 0)
	}
}

// plan begins the range's next intent if one is due, and reports whether the range needs
// its leader.
func (s *Sequencer) plan(x *ledger) bool {
	r := &s.reconciler
	if s.phase != serving || !x.replicas.active {
		return false
	}
	if x.replicas.intent != nil {
		return true
	}
	if x.merging() {
		return false
	}
	g := x.group(!s.paused())
	change, wait := r.ranges.Next(g)
	if change == nil && !wait {
		x.replicas.order = nil
		r.stopRange(x)
		return false
	}
	if !x.active && s.speech.settled(x.outbox.barrier) {
		s.activate(x)
	}
	// An intent waits for a leader, so that it does not block splits of an unavailable range.
	if change != nil && x.open && !x.splitPending() {
		s.fast.unmark(x) // in an earlier entry than the intent
		r.ranges.Begin(&g, change)
		x.replicas.intent = &placementpb.ReplicaIntent{RangeId: x.id, Version: x.desc.ReplicaSetVersion, Change: change}
		c := s.replicaChanges()
		c.Begun, x.replicas.barrier = append(c.Begun, x.replicas.intent), s.proposals.newest
	}
	return true
}

// replicaChanges returns the entry that takes ended and begun intents: the newest proposal.
func (s *Sequencer) replicaChanges() *placementpb.ChangeReplicas {
	if last := s.proposals.open(); last != nil && last.command.GetChangeReplicas() != nil {
		return last.command.GetChangeReplicas()
	}
	c := &placementpb.ChangeReplicas{}
	s.proposals.propose(&placementpb.MetaCommand{Command: &placementpb.MetaCommand_ChangeReplicas{ChangeReplicas: c}}, proposal{})
	return c
}

// replicasReported takes a leader's report. Its descriptor is committed in the range's log,
// so it is true even if that leader has been deposed since.
func (s *Sequencer) replicasReported(report *placementpb.ReplicaReport) {
	x := s.directory.get(report.Desc.GetRangeId())
	if x == nil {
		return
	}
	if in := x.replicas.intent; in != nil && s.speech.settled(x.replicas.barrier) && meta.EndsIntent(x.desc, in, report.Desc) {
		x.desc, x.replicas.intent = report.Desc, nil
		x.described()
		c := s.replicaChanges()
		c.Ended = append(c.Ended, report.Desc)
		s.reconciler.stale = true
	}
	if report.Desc.ReplicaSetVersion != x.desc.ReplicaSetVersion {
		return
	}
	x.replicas.caughtUp = nil
	for _, replica := range x.desc.Replicas {
		if replica.Learner && slices.ContainsFunc(report.Progress, func(p *rangepb.ReplicaProgress) bool {
			return p.ReplicaId == replica.ReplicaId && p.Heard && p.CaughtUp
		}) {
			x.replicas.caughtUp = append(x.replicas.caughtUp, replica.NodeId)
		}
	}
	s.plan(x)
}

// replicasApplied publishes the new descriptors, and sends the new intents to the leaders.
func (s *Sequencer) replicasApplied(c *placementpb.ChangeReplicas) {
	for _, desc := range c.Ended {
		x := s.directory.get(desc.RangeId)
		x.committed = desc
		s.changes.describe(x)
		s.changes.now = true
	}
	for _, in := range c.Begun {
		s.advance(s.directory.get(in.RangeId))
	}
}
