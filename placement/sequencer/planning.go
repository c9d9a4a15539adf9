package sequencer

import (
	"math"
	"slices"

	"github.com/hawser-kv/hawser/placement/planner"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// This file runs the planner on the sequencer's ticks, and starts what it plans.

const (
	// A step visits every range under the sequencer's lock, so the pause after it grows with
	// their number. It is shorter while there is work.
	minPlanPause         = planner.Second / 2
	idlePausePerThousand = planner.Second / 2
	busyPausePerThousand = planner.Second / 20

	// stallAfter is how long a move waits for a destination that is down.
	stallAfter = planner.Minute
	// pinFor is how long the planner leaves a range where an operator wanted it.
	pinFor = 10 * planner.Minute
	// An order to split is repeated after a pause that doubles from firstSplitPause, because a
	// range with one huge key cannot be split at all.
	firstSplitPause = 3 * planner.Second
	maxSplitOrders  = 8
	// patientSplitOrders is how many orders a rebalance waits for.
	patientSplitOrders = 2
)

// planning is the state of the planner between its steps.
type planning struct {
	// now is the time since the sequencer began to serve; last and next are those of steps.
	now, last, next planner.Millis

	// rebalance is the outcome of the newest request to rebalance.
	rebalance placementpb.PlacementOutcome
	// stoppedBy is the obstacle, if that outcome is outcomeImpossible.
	stoppedBy string
	// remaining is the forecast of that rebalance, as of forecastAt.
	remaining  *placementpb.PlacementJob
	forecastAt planner.Millis

	// ranges and ledgers are the input of the last step, kept for their memory.
	ranges  []planner.Range
	ledgers []*ledger
}

func (p *planning) rebalancing() bool { return p.rebalance == outcomePending }

// splitOrders records the orders to split a range at its current epoch.
type splitOrders struct {
	count int
	again planner.Millis
}

func (s *Sequencer) settings() *placementpb.Settings {
	return s.membership.committedHeader.GetSettings().WithDefaults()
}

func milliseconds(n uint64) planner.Millis {
	return planner.Millis(min(n, math.MaxInt64))
}

// paused reports whether only requested work may begin.
func (s *Sequencer) paused() bool {
	return s.membership.committedHeader.GetSettings().GetPlannerOff() && !s.planning.rebalancing()
}

// replicaTarget returns the most voters that a range gets.
func (s *Sequencer) replicaTarget() int {
	if n := s.membership.committedHeader.GetReplicas(); n > 0 {
		return int(n)
	}
	return s.cfg.Replicas
}

// survey describes the cluster to the planner. Its ranges are those of planning.ledgers, and
// are valid until the next call. thorough asks for the view of a rebalance.
func (s *Sequencer) survey(thorough bool) *planner.Cluster {
	p, settings := &s.planning, s.settings()
	c := &planner.Cluster{
		Members: slices.Clone(s.reconciler.members), Replicas: s.replicaTarget(),
		MaxBytes: int64(settings.GetRangeMaxBytes()), MergeAfter: milliseconds(settings.GetMergeAfterMs()),
		Paused: s.paused() && !thorough, Thorough: thorough,
	}
	for i := range c.Members {
		m := &c.Members[i]
		m.Usage, m.Lost = s.reconciler.store(m.NodeID).space(), !c.Paused && s.overdue(m.NodeID)
	}
	p.ranges, p.ledgers = p.ranges[:0], p.ledgers[:0]
	s.directory.all(func(x *ledger) {
		if n := len(p.ledgers); n > 0 {
			p.ranges[n-1].MergeRequested = p.ledgers[n-1].replicas.mergeWith == x.id
		}
		r, f := &x.replicas, &x.replicas.figures
		p.ledgers, p.ranges = append(p.ledgers, x), append(p.ranges, planner.Range{
			Group: x.group(!c.Paused), Load: f.load, Calm: p.now - f.busyAt, Sized: f.sized, Measured: f.epoch == x.desc.Epoch,
			Overloaded: x.overloaded(), SplitOrdered: p.now < r.splitOrders.again, Pinned: p.now < r.pinnedUntil, Merging: x.merging(),
			MergeDeferred: p.now < r.mergeBackoff.until, StartPinned: x.startPinned,
		})
	})
	c.Ranges = p.ranges
	return c
}

// overdue reports whether a member has been down for longer than repair-after.
func (s *Sequencer) overdue(nodeID uint64) bool {
	st := s.reconciler.store(nodeID)
	if !st.down {
		return false
	}
	after := milliseconds(s.settings().GetRepairAfterMs())
	return after > 0 && s.planning.now-st.downSince >= after
}

// planIfDue takes a step of the planner if its pause is over.
func (s *Sequencer) planIfDue() {
	p, r := &s.planning, &s.reconciler
	if p.now < p.next {
		return
	}
	share := 1 - math.Exp(-float64(p.now-p.last)/float64(loadMemory))
	s.directory.all(func(x *ledger) { x.replicas.figures.advance(p.now, share) })
	s.stopBlockedRebalance()
	c := s.survey(p.rebalancing())
	actions := planner.Plan(c)
	for _, a := range actions {
		s.start(p.ledgers[a.Range], a)
	}
	busy := len(actions) > 0 || len(r.active) > 0 || len(r.queue) > 0
	if p.rebalancing() {
		s.followRebalance(c, busy)
	}
	pause := idlePausePerThousand
	if busy || p.rebalancing() {
		pause = busyPausePerThousand
	}
	p.last, p.next = p.now, p.now+max(minPlanPause, pause*planner.Millis(len(c.Ranges))/1000)
	// Space may have become free for a replica that has had nowhere to go.
	r.stale = r.stale || r.stranded
}

func (s *Sequencer) start(x *ledger, a planner.Action) {
	switch a.Kind {
	case placementpb.PlacementJob_KIND_SPLIT:
		s.orderSplit(x, a.Reason == reasonLoad)
	case placementpb.PlacementJob_KIND_MERGE:
		s.startMerge(x)
	case placementpb.PlacementJob_KIND_MOVE:
		s.orderMove(x, a.Order)
	case planner.KindAbandon:
		s.abandonMove(x)
	}
}

// abandonMove gives up the move of a range, whether it is ordered, intended or in progress.
func (s *Sequencer) abandonMove(x *ledger) {
	r := &x.replicas
	incoming, _ := x.desc.Move()
	r.order, r.abort = nil, incoming != nil || r.intent.GetChange().GetReplaces() != 0
	s.enqueue(x)
}

func (s *Sequencer) orderMove(x *ledger, o planner.Order) {
	r := &s.reconciler
	x.replicas.order, x.replicas.abort, x.replicas.cancelled = &o, false, false
	r.ranges.Order(new(x.group(false)), x.replicas.figures.load)
	s.enqueue(x)
}

// orderSplit has the leader of a range choose a boundary, or any live voter if it has none.
func (s *Sequencer) orderSplit(x *ledger, byLoad bool) {
	var n *node
	for _, replica := range x.desc.Voters() {
		m, _ := s.reconciler.member(replica.NodeId)
		if holder := s.sessions.get(replica.NodeId); holder != nil && m.Heard && (n == nil || x.open && x.reg.node == holder.id) {
			n = holder
		}
	}
	if n == nil {
		return
	}
	o := &x.replicas.splitOrders
	o.count, o.again = min(o.count+1, maxSplitOrders), s.planning.now+firstSplitPause<<o.count
	m := s.speech.to(n)
	m.Body = &placementpb.FromSequencer_SplitOrder{SplitOrder: &placementpb.SplitOrder{RangeId: x.id, Epoch: x.desc.Epoch, ByLoad: byLoad}}
	s.speech.reply(n, m, 0, s.directory.barrier)
}

// stopBlockedRebalance ends a rebalance that an outage blocks, if the planner is off. While it
// waited it would override that setting, and the outage would in time start repairs.
func (s *Sequencer) stopBlockedRebalance() {
	p := &s.planning
	if !p.rebalancing() || !s.settings().GetPlannerOff() {
		return
	}
	if why := s.rebalanceObstacle(); why != "" {
		p.rebalance, p.stoppedBy = outcomeImpossible, why
	}
}

// followRebalance ends a rebalance when nothing is left to do, or estimates what is left.
func (s *Sequencer) followRebalance(c *planner.Cluster, busy bool) {
	p := &s.planning
	layout := planner.RangeLayout(c.Members, c.Replicas)
	// Nothing moves to a member before it has reported its space.
	busy = busy || slices.ContainsFunc(c.Members, func(m planner.Member) bool { return m.Heard && m.Role.Votes() && m.Unreported })
	for i := range c.Ranges {
		r, x := &c.Ranges[i], p.ledgers[i]
		splitting := r.SplitOrdered && x.replicas.splitOrders.count <= patientSplitOrders
		busy = busy || r.Merging || splitting || !r.Measured && layout.AllHeard(r.Desc)
	}
	switch {
	case !busy && !s.reconciler.stale && s.rebalanceObstacle() == "":
		p.rebalance = outcomeDone
	case p.remaining == nil || p.now-p.forecastAt >= 4*(p.now-p.last):
		p.remaining, p.forecastAt = &placementpb.PlacementJob{}, p.now
		for _, job := range planner.Forecast(c) {
			p.remaining.RemainingRanges++
			if job.TargetNodeId != 0 {
				p.remaining.RemainingBytes += job.RemainingBytes
			}
		}
	}
}

// rangeSplit divides what is known of x between it and its new right half y.
func (s *Sequencer) rangeSplit(x, y *ledger) {
	r := &x.replicas
	r.figures, r.splitOrders = r.figures.halved(s.planning.now), splitOrders{}
	y.replicas = replicaState{caughtUp: r.caughtUp, figures: r.figures, abort: r.abort, pinnedUntil: r.pinnedUntil}
	if r.order != nil {
		y.replicas.order = new(*r.order)
	}
	s.reconciler.splitOff()
	s.enqueue(y)
}

// rangeMerged joins what is known of x and of y, which has left the directory.
func (s *Sequencer) rangeMerged(x, y *ledger) {
	r := &x.replicas
	r.figures, r.splitOrders, r.mergeWith = r.figures.joined(&y.replicas.figures), splitOrders{}, y.replicas.mergeWith
	r.mergeBackoff = y.replicas.mergeBackoff
	s.reconciler.queue = slices.DeleteFunc(s.reconciler.queue, func(z *ledger) bool { return z == y })
	if y.replicas.active {
		s.reconciler.stopRange(y)
	}
}
