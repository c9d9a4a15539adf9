package simulation

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"go.uber.org/zap/zapcore"
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/placement/meta"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/range/host"
	"github.com/hawser-kv/hawser/range/replica"
)

// moveEvent is something that happens in a world with moves.
type moveEvent int

const (
	learnerAdded moveEvent = iota
	learnerPromoted
	voterDemoted
	learnerRemoved
	replicaErased
	moveCancelled
	nodeDrained
	targetChanged
	rebalanced
	nodeRepaired
	replicaRepaired
	enteredJoint
	ruleSet
	ruleRemoved
	relabelled
	diskTight
	moveEvents
)

var moveEventNames = [moveEvents]string{
	"added learner", "promoted learner", "demoted voter", "removed learner", "erased replica",
	"cancelled move", "drain", "new replica target", "rebalance", "repair of a dead node", "repair of a corrupt replica",
	"joint configuration", "new or changed rule", "removed rule", "change of labels", "disk without room for replicas",
}

func (e moveEvent) String() string { return moveEventNames[e] }

// repairAfter is longer than most outages, but not all: some nodes return to find their replicas gone.
const repairAfter = 3 * time.Second

// mover gives the planner work, as an operator and as bad luck. It does one thing at a time, but
// does not wait for every move. It destroys a replica only while all ranges can spare one.
type mover struct {
	w *world
	// left is how many more things may begin. doing names the current one, "" if there is none.
	left  int
	doing string
	// scattered is set once the first moves of Options.Scatter have ended.
	scattered bool
	// target is the replica target. corrupted are the nodes that may report corruption.
	target    int
	corrupted map[*simNode]bool
	// newest has the latest committed replica set of each range, and previous the one before.
	newest, previous map[uint64]*rangepb.RangeDescriptor
}

func newMover(w *world) *mover {
	m := &mover{w: w, left: w.opt.Moves, target: w.opt.Replicas, doing: "start", corrupted: map[*simNode]bool{}}
	m.newest, m.previous = map[uint64]*rangepb.RangeDescriptor{}, map[uint64]*rangepb.RangeDescriptor{}
	w.time.after(w.upTo(tickInterval), func() {
		m.run(&placementpb.PlacementRequest{
			Action: placementpb.PlacementRequest_ACTION_SET, Settings: &placementpb.Settings{RepairAfterMs: proto.Uint64(uint64(repairAfter.Milliseconds()))},
		}, true, func(bool) {
			if w.opt.Scatter {
				m.scatter()
			} else {
				m.next()
			}
		})
	})
	return m
}

func (m *mover) next() {
	if m.doing = ""; m.left == 0 {
		return
	}
	switch {
	case m.w.preparing:
		m.until("the random phase", func() bool { return !m.w.preparing }, m.next)
	case m.w.diverger != nil:
		m.left--
		m.w.diverger.next()
	case m.w.opt.MemberChanges > 0 && m.w.rng.IntN(4) == 0:
		m.left--
		m.changeMembers()
	case m.w.opt.Rules && m.w.rng.IntN(2) == 0:
		m.left--
		m.changeRules()
	case m.w.opt.TightDisks && m.w.rng.IntN(3) == 0:
		m.left--
		m.tighten(m.randomMember())
	default:
		m.left--
		m.begin(m.draw())
	}
}

// takesRequests reports whether moves may be asked for beside the mover's own work. m may be nil.
func (m *mover) takesRequests() bool {
	return m != nil && (m.left > 1 || m.w.hushed) && m.w.diverger == nil
}

// moveOff asks once for a move of a range: away from a member if that has a replica, and otherwise to it.
func (m *mover) moveOff(n *simNode, d *rangepb.RangeDescriptor) {
	from, to := n.id(), n.id()
	if d.ReplicaOn(from) == nil {
		from = d.Replicas[m.w.rng.IntN(len(d.Replicas))].NodeId
	} else if spare := m.without(d); len(spare) > 0 {
		to = spare[m.w.rng.IntN(len(spare))].id()
	}
	m.w.set(&placementpb.PlacementRequest{Action: placementpb.PlacementRequest_ACTION_MOVE, RangeId: d.RangeId, NodeId: from, TargetNodeId: to}, func() {})
}

// without returns the members that have no replica of a range.
func (m *mover) without(d *rangepb.RangeDescriptor) []*simNode {
	return slices.DeleteFunc(m.w.remaining(), func(n *simNode) bool { return d.ReplicaOn(n.id()) != nil })
}

// changeMembers has the operator add or remove one member. It may kill one first, so every range
// must be able to spare a replica.
func (m *mover) changeMembers() {
	o := m.w.operator
	wait := func() { m.until("a change of members", func() bool { return o.doing == "" }, m.next) }
	if !m.canLose(0) {
		if len(m.w.remaining()) < maxMembers {
			o.add(true)
		}
		wait()
		return
	}
	m.whenSettled(func() {
		o.left = 1
		o.next()
		wait()
	})
}

// draw chooses the event that the next thing should end with.
func (m *mover) draw() moveEvent {
	switch p := m.w.rng.IntN(40); {
	case p < 15:
		return replicaErased
	case p < 20:
		return moveCancelled
	case p < 24:
		return nodeDrained
	case p < 28:
		return targetChanged
	case p < 30:
		return rebalanced
	case !m.canLose(0) || !m.w.opt.Faults:
		return replicaErased
	case p < 34 && len(m.w.remaining()) > m.target && m.canLose(1):
		return nodeRepaired
	}
	return replicaRepaired
}

// begin starts what leads to an event.
func (m *mover) begin(e moveEvent) {
	w, members := m.w, m.w.remaining()
	some := members[w.rng.IntN(len(members))]
	switch e {
	case nodeDrained:
		m.drain(some)
	case targetChanged:
		m.target = []int{1, 2, 3, 3, 3, 4}[w.rng.IntN(6)]
		m.run(&placementpb.PlacementRequest{Action: placementpb.PlacementRequest_ACTION_SET, Replicas: uint32(m.target)}, true, m.count(targetChanged))
	case rebalanced:
		m.run(&placementpb.PlacementRequest{Action: placementpb.PlacementRequest_ACTION_REBALANCE}, true, m.count(rebalanced))
	case nodeRepaired:
		m.whenSettled(func() { m.kill(some) })
	case replicaRepaired:
		m.whenSettled(func() { m.corrupt(some) })
	default:
		m.move(e == moveCancelled)
	}
}

// count returns what notes a success and begins the next thing.
func (m *mover) count(e moveEvent) func(done bool) {
	return func(done bool) {
		if done {
			m.w.stats.Moves[e]++
		}
		m.next()
	}
}

// run sends a request through any node until it is answered and, with wait, until its job ends.
// It accepts the risks that the sequencer names.
func (m *mover) run(r *placementpb.PlacementRequest, wait bool, then func(done bool)) {
	w := m.w
	m.doing, r.Permit = r.String(), placementpb.Unchecked
	again := func() { w.time.after(w.upTo(operatorPause), func() { m.run(r, wait, then) }) }
	n := w.pick()
	if n == nil || !n.up() {
		again()
		return
	}
	over, life := false, n.life
	withdraw := n.core.Client.Placement(proto.CloneOf(r), func(res *placementpb.PlacementResult, err error) {
		if over || n.life != life {
			return
		}
		over = true
		w.time.after(0, func() { // the node is in the middle of a round
			switch outcome := res.GetOutcome(); {
			case err != nil || res.Refused:
				again()
			case outcome == placementpb.PlacementOutcome_PLACEMENT_OUTCOME_RISKY:
				w.failedIf(acceptRisks(r, res))
				again()
			case outcome == placementpb.PlacementOutcome_PLACEMENT_OUTCOME_UNKNOWN, outcome == placementpb.PlacementOutcome_PLACEMENT_OUTCOME_PENDING && wait:
				r.Poll = res.Job != nil
				again()
			default:
				then(outcome == placementpb.PlacementOutcome_PLACEMENT_OUTCOME_DONE)
			}
		})
	})
	w.time.after(operatorPatience, func() {
		if !over {
			over = true
			withdraw()
			again()
		}
	})
}

// until calls then once a condition holds.
func (m *mover) until(what string, holds func() bool, then func()) {
	m.doing = what
	m.w.time.after(tickInterval, func() {
		if holds() {
			then()
		} else {
			m.until(what, holds, then)
		}
	})
}

// ranges returns the directory as some node has it.
func (m *mover) ranges() []*rangepb.RangeDescriptor {
	if n := m.w.pick(); n != nil && n.core.Router.Directory() != nil {
		return n.core.Router.Directory().All()
	}
	return nil
}

// move asks for a move, which may be impossible, and may cancel it.
func (m *mover) move(cancel bool) {
	w, all := m.w, m.ranges()
	if len(all) == 0 {
		m.until("a directory", func() bool { return len(m.ranges()) > 0 }, m.next)
		return
	}
	d := all[w.rng.IntN(len(all))]
	spare := m.without(d)
	if len(spare) == 0 {
		m.until("a pause", func() bool { return true }, m.next)
		return
	}
	r := &placementpb.PlacementRequest{
		Action: placementpb.PlacementRequest_ACTION_MOVE, RangeId: d.RangeId,
		NodeId: d.Replicas[w.rng.IntN(len(d.Replicas))].NodeId, TargetNodeId: spare[w.rng.IntN(len(spare))].id(),
	}
	if !cancel {
		m.run(r, w.rng.IntN(2) == 0, func(bool) { m.next() })
		return
	}
	m.run(r, false, func(bool) {
		w.time.after(w.upTo(200*time.Millisecond), func() {
			m.run(&placementpb.PlacementRequest{Action: placementpb.PlacementRequest_ACTION_CANCEL, JobId: fmt.Sprint("move-", d.RangeId)}, false, m.count(moveCancelled))
		})
	})
}

func (m *mover) drain(n *simNode) {
	m.run(&placementpb.PlacementRequest{Action: placementpb.PlacementRequest_ACTION_DRAIN, NodeId: n.id()}, true, func(drained bool) {
		m.run(&placementpb.PlacementRequest{Action: placementpb.PlacementRequest_ACTION_UNDRAIN, NodeId: n.id()}, true, func(bool) { m.count(nodeDrained)(drained) })
	})
}

// whenSettled calls then once every range has at least three voters, all with data, and no move or ordered step.
func (m *mover) whenSettled(then func()) {
	m.until("ranges that can spare a replica", func() bool {
		all := m.ranges()
		return len(all) > 0 && !slices.ContainsFunc(all, func(d *rangepb.RangeDescriptor) bool {
			return len(d.Voters()) != len(d.Replicas) || d.IsJoint() || len(d.Replicas) < 3 || m.newest[d.RangeId].GetReplicaSetVersion() > d.ReplicaSetVersion ||
				slices.ContainsFunc(d.Replicas, func(r *rangepb.Replica) bool {
					n := m.w.member(r.NodeId)
					if n.down || n.core.Ranges.HasReplica(d.RangeId, r.ReplicaId) {
						return n.down
					}
					n.core.Keyspace.Ranges.Nudge(d.RangeId)
					return true
				})
		}) && m.w.sequencer() != nil && !m.w.sequencer().hasIntent()
	}, then)
}

// hasIntent reports whether the member's meta state orders a change of some range's replicas, or cannot be read.
// Such a step is taken even if its reason has gone (R12).
func (n *simNode) hasIntent() bool {
	state, err := meta.Load(n.core.DB)
	n.w.failedIf(err)
	return err != nil || slices.ContainsFunc(state.Ranges(), func(r *meta.Range) bool { return r.Intent != nil })
}

// kill ends a node for good. After the repair, a new member takes its place.
func (m *mover) kill(n *simNode) {
	w, o := m.w, m.w.operator
	w.failedIf(n.stopForGood())
	m.until(fmt.Sprint("the repair of node ", n.index), func() bool {
		all := m.ranges()
		return len(all) > 0 && !slices.ContainsFunc(all, func(d *rangepb.RangeDescriptor) bool { return d.ReplicaOn(n.id()) != nil })
	}, func() {
		w.stats.Moves[nodeRepaired]++
		o.remove(n)
		m.until("a removal", func() bool { return o.doing == "" }, func() {
			o.add(false)
			m.until("an addition", func() bool { return o.doing == "" }, m.next)
		})
	})
}

// corrupt stops one of a node's replicas as a failed check does, and waits until it is erased.
func (m *mover) corrupt(n *simNode) {
	own := slices.DeleteFunc(m.ranges(), func(d *rangepb.RangeDescriptor) bool { return d.ReplicaOn(n.id()) == nil })
	if len(own) == 0 || !n.up() {
		m.next()
		return
	}
	d := own[m.w.rng.IntN(len(own))]
	id := d.ReplicaOn(n.id()).ReplicaId
	m.corrupted[n] = true
	if err := n.core.Ranges.MarkCorrupt(d.RangeId, id, d.Epoch); err != nil {
		m.next() // the directory was an old one
		return
	}
	m.until(fmt.Sprintf("the repair of replica %d of range %d on node %d", id, d.RangeId, n.index), func() bool {
		if n.down {
			return false
		}
		damaged, _ := n.core.Damaged()
		return len(damaged) == 0 && !n.core.Ranges.HasReplica(d.RangeId, id)
	}, func() { m.count(replicaRepaired)(true) })
}

// saw takes a committed descriptor, and counts the step of a move that has led to it.
func (m *mover) saw(d *rangepb.RangeDescriptor) {
	w, old := m.w, m.newest[d.RangeId]
	if old != nil && d.ReplicaSetVersion == old.ReplicaSetVersion &&
		!slices.EqualFunc(d.Replicas, old.Replicas, func(a, b *rangepb.Replica) bool { return proto.Equal(a, b) }) {
		w.failed(fmt.Errorf("replica sets differ at one version: %v and %v", d, old))
	}
	if old != nil && d.ReplicaSetVersion <= old.ReplicaSetVersion {
		return
	}
	if m.newest[d.RangeId] = d; old == nil {
		return
	}
	m.previous[d.RangeId] = old
	var step moveEvent
	switch replicas, voters := len(d.Replicas)-len(old.Replicas), len(d.Voters())-len(old.Voters()); {
	case replicas > 0:
		step = learnerAdded
	case replicas < 0:
		step = learnerRemoved
	case voters > 0:
		step = learnerPromoted
		if d.IsJoint() {
			w.stats.Moves[enteredJoint]++
		}
	case voters < 0:
		step = voterDemoted
	default:
		return
	}
	w.stats.Moves[step]++
}

// observe looks at the replica sets that a node has applied or heard of.
func (m *mover) observe(n *simNode) {
	if m == nil || n.down {
		return
	}
	var all []*rangepb.RangeDescriptor
	if dir := n.core.Router.Directory(); dir != nil {
		all = dir.All()
	}
	for _, d := range all {
		m.saw(d)
	}
	// A new range can change its replicas before any directory lists it.
	readers := n.core.Ranges.Readers
	for _, id := range slices.Sorted(maps.Keys(readers.Spans())) {
		if local := readers.Known(id); local != nil {
			m.saw(local)
		}
	}
}

// ticked looks at a node after its tick.
func (m *mover) ticked(n *simNode) error {
	if m == nil {
		return nil
	}
	m.observe(n)
	if len(m.w.clients) == 0 || m.w.rng.IntN(5) > 0 {
		return nil
	}
	return errors.Join(n.checkCounts(), n.checkGarbage(), n.checkThresholds(), m.w.diverger.checkAlarms(n))
}

// expects reports whether an error that a node logs comes from a replica that the mover has stopped.
func (m *mover) expects(n *simNode, fields []zapcore.Field) bool {
	return m != nil && m.corrupted[n] && slices.ContainsFunc(fields, func(f zapcore.Field) bool {
		err, _ := f.Interface.(error)
		return errors.Is(err, host.ErrDiverged) || errors.Is(err, replica.ErrCorrupt) &&
			(strings.Contains(err.Error(), "was marked as corrupt") || strings.Contains(err.Error(), host.ErrDiverged.Error()))
	})
}

// finish lets the current thing end, without faults.
func (m *mover) finish() error {
	if m == nil {
		return nil
	}
	m.left = 0
	if err := m.w.quiesce(func() bool { return m.doing == "" }); err != nil {
		return fmt.Errorf("a job does not end: %s: %v: %w", m.doing, m.ranges(), err)
	}
	m.w.opt.Replicas = m.target
	return nil
}
