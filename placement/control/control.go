// Package control manages a cluster's members, the placement of its replicas and its settings,
// for one term of the sequencer. It decides what should change. The sequencer makes
// the changes safe, behind the interfaces [Cluster] and [Ranges].
//
// Like the sequencer it is a pure state machine, and its methods run under the lock that every
// grant takes. So none of them visits all ranges: that is done on a snapshot, in a [Task].
package control

import (
	"github.com/hawser-kv/hawser/placement/planner"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// Config is the part of sequencer.Config that the controller shares, and gets with its defaults filled in.
type Config struct {
	// TickMillis is the time for which a tick stands in the planner. Default 100.
	TickMillis int64
	// ElectionTicks is the election timeout of the meta group. A member outside it counts as down after as long
	// a silence. Default 10.
	ElectionTicks int
	// Replicas is the most voters that a range gets. The first change of members records it,
	// and from then on the record counts. Default 5.
	Replicas int
	// AskedReplicas is the number that --replicas names, or 0 for auto.
	AskedReplicas int
	// PromoteTicks is how long after its last request an unfinished promotion is undone.
	// Default 600.
	PromoteTicks int
	// MinRangeMaxBytes is the lowest range-max-bytes that may be set. Default
	// placementpb.MinRangeMaxBytes.
	MinRangeMaxBytes uint64
	// WakeTasks tells the driver that Tasks.Next has a task. It is called under the lock, and must not block.
	WakeTasks func()
	// Decided is told of each move, split and merge that begins, with its reason. RebalanceEnded is told why a rebalance has
	// stopped, or "" if it is complete. Both are optional, are called under the lock, and must not block.
	Decided        func(*placementpb.PlacementJob)
	RebalanceEnded func(stoppedBy string)
}

// Records are the members, with and without the entries that are only proposed. The lists are immutable.
type Records struct {
	Proposed, Committed *placementpb.NodeList
	// Version is the committed cluster version.
	Version placementpb.Version
}

// Cluster is the sequencer's side of the cluster-wide state.
type Cluster interface {
	Records() Records
	// Serving reports whether anything may be proposed.
	Serving() bool
	// Permits reports whether a request was authorized under the committed auth revision.
	Permits(permit uint64) bool
	ProposeMembers(next *placementpb.NodeList)
	// ProposeRemoval proposes members that lack a node, and ends what that node has raised or
	// may know.
	ProposeRemoval(next *placementpb.NodeList, nodeID uint64)
}

// Ranges is the sequencer's side of the proposed directory. Except in Absorbed, an id must be that
// of a range in it. The sequencer reports every change to the [Directory] before a call returns.
type Ranges interface {
	// Leader returns the node for which a range is open, or 0.
	Leader(id uint64) uint64
	// Right returns a range's right neighbour, or 0.
	Right(id uint64) uint64
	// Absorbed reports whether a merge has removed the range.
	Absorbed(id uint64) bool
	// Activate makes an inactive range elect a leader.
	Activate(id uint64)
	// BeginIntent proposes a change of replicas (R12), unless the range cannot take one now.
	BeginIntent(id uint64, change *rangepb.ReplicaChange) bool
	// PollReplicas sends the leader the committed intent, if any, and asks for a report. With handOver, the leader
	// should let another voter try to reach a learner. It reports whether there was a leader to ask.
	PollReplicas(id uint64, handOver bool) bool
	// OrderSplit asks one of the nodes for a boundary, the leader if possible, and reports
	// whether any could be asked. The order has no epoch yet.
	OrderSplit(order *placementpb.SplitOrder, nodes []uint64) bool
	// StartMerge begins to merge a range with its right neighbour (R11), if both are fit for it.
	StartMerge(id uint64) bool
	// MergeDecided reports whether the range is part of a merge that cannot be given up.
	MergeDecided(id uint64) bool
	// CancelMerge gives up an undecided merge with the right neighbour, if there is one.
	CancelMerge(id uint64)
}

// Controller is the package's parts, each of which reaches the others through it. It keeps nothing durable: roles, descriptors and intents
// are in the meta state, so any later sequencer derives the same jobs and finishes them.
type Controller struct {
	Directory Directory
	Members   Members
	Operator  Operator
	Presence  Presence
	Tasks     Tasks

	cluster    Cluster
	host       Ranges
	view       *view
	table      *rangeTable
	reconciler reconciler
	scheduler  scheduler
}

// New returns a controller that knows no range yet.
func New(cfg Config, cluster Cluster, host Ranges) *Controller {
	c := &Controller{cluster: cluster, host: host, table: &rangeTable{byID: map[uint64]*rangeEntry{}}}
	c.view = &view{cfg: cfg, records: cluster.Records, stores: map[uint64]store{}, rebalance: rebalance{outcome: outcomeUnknown}}
	c.Directory, c.Operator, c.Tasks = Directory{c}, Operator{c}, Tasks{Controller: c}
	c.Members, c.Presence = Members{c, map[uint64]int{}}, Presence{view: c.view, last: map[uint64]sign{}}
	c.reconciler, c.scheduler = reconciler{Controller: c, changed: true}, scheduler{Controller: c}
	return c
}

// Tick advances the clock, polls the ranges that are being reconfigured, and undoes
// promotions that nobody asks for any more.
func (c *Controller) Tick() {
	c.view.now += planner.Millis(c.view.cfg.TickMillis)
	c.reconciler.tick()
	c.Members.tick()
}

// Down reports whether a node is a member that was down at the last Reconcile.
func (c *Controller) Down(nodeID uint64) bool { return c.view.member(nodeID).Down }

// CompactMeta reports whether the meta group is compact, as of the last Reconcile.
func (c *Controller) CompactMeta() bool { return c.view.compactMeta }

// ShortOfCPU reports whether some member's CPU has been saturated lately.
func (c *Controller) ShortOfCPU() bool { return c.view.now < c.view.shortOfCPUUntil }

// OutsideMeta reports whether the meta group is compact and has no replica on a node or proxy, as of
// the last Reconcile.
func (c *Controller) OutsideMeta(nodeID uint64) bool {
	return c.view.compactMeta && c.view.meta.Desc.ReplicaOn(nodeID) == nil
}

// ReconcileDue reports whether Reconcile should be called.
func (c *Controller) ReconcileDue() bool { return c.reconciler.changed }

// ReconcileSoon says that the members or the meta group have changed.
func (c *Controller) ReconcileSoon() { c.reconciler.changed = true }

// Reconcile takes the meta group's progress, works on the ranges, and returns the next step for
// the meta group. busy says that an earlier step is not applied yet.
func (c *Controller) Reconcile(progress []*rangepb.ReplicaProgress, busy bool) MetaStep {
	v, r := c.view, &c.reconciler
	r.changed = false
	records := v.records()
	if len(records.Committed.Nodes) == 0 || len(progress) == 0 {
		return MetaStep{}
	}
	if v.observe(records.Committed, progress, &c.Presence, busy) {
		r.restart()
	}
	c.Tasks.dispatch()
	r.startRanges()
	c.Members.finishRemovals()
	return r.nextMetaStep(records.Committed, progress)
}
