package control

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/hawser-kv/hawser/internal/risk"
	"github.com/hawser-kv/hawser/placement/planner"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

const (
	outcomeDone       = placementpb.PlacementOutcome_PLACEMENT_OUTCOME_DONE
	outcomePending    = placementpb.PlacementOutcome_PLACEMENT_OUTCOME_PENDING
	outcomeNotFound   = placementpb.PlacementOutcome_PLACEMENT_OUTCOME_NOT_FOUND
	outcomeInvalid    = placementpb.PlacementOutcome_PLACEMENT_OUTCOME_INVALID
	outcomeImpossible = placementpb.PlacementOutcome_PLACEMENT_OUTCOME_IMPOSSIBLE
	outcomeCancelled  = placementpb.PlacementOutcome_PLACEMENT_OUTCOME_CANCELLED
	outcomeUnknown    = placementpb.PlacementOutcome_PLACEMENT_OUTCOME_UNKNOWN

	reasonRequested = rangepb.MoveReason_MOVE_REASON_REQUESTED

	// pinFor is how long the planner leaves a range where an operator wanted it.
	pinFor = 10 * planner.Minute
)

// ruling is what a request has come to.
type ruling struct {
	outcome placementpb.PlacementOutcome
	message string
	job     *placementpb.PlacementJob
	preview *placementpb.Preview
	risks   []*placementpb.Risk
	// changed: the request has taken effect. retry: it is valid, but may not yet.
	changed, retry bool
	// survey, if not nil, finds what must be known about all ranges before there is a ruling.
	survey func(*snapshot) findings
	// report, if not nil, completes the result from a later snapshot.
	report func(*snapshot, *placementpb.PlacementResult)
}

func rejection(outcome placementpb.PlacementOutcome, format string, args ...any) ruling {
	return ruling{outcome: outcome, message: fmt.Sprintf(format, args...)}
}

func pending(job *placementpb.PlacementJob) ruling { return ruling{outcome: outcomePending, job: job} }

// Operator validates the requests of operators to the planner.
type Operator struct{ *Controller }

// Ask calls reply at most once, now or when a task finishes. The result rests on everything that is
// proposed by then. A request is dropped if its session is no longer live when its turn comes.
func (o *Operator) Ask(r *placementpb.PlacementRequest, live func() bool, reply func(*placementpb.PlacementResult)) {
	o.decide(r, nil, live, reply)
	o.Tasks.dispatch()
}

func (o *Operator) decide(r *placementpb.PlacementRequest, found *findings, live func() bool, reply func(*placementpb.PlacementResult)) {
	refuse := func(reason placementpb.RefusalReason) {
		reply(&placementpb.PlacementResult{Id: r.Id, Refused: true, Reason: reason})
	}
	retry := func() { refuse(placementpb.RefusalReason_REFUSAL_REASON_NOT_SERVING) }
	switch {
	case !o.cluster.Permits(r.Permit):
		refuse(placementpb.RefusalReason_REFUSAL_REASON_STALE_PERMIT)
		return
	case !o.membersKnown(r.Action == placementpb.PlacementRequest_ACTION_STATUS):
		retry()
		return
	}
	v := o.rule(r, found)
	if v.retry || found == nil && (v.survey != nil || v.report != nil) && o.Tasks.full() {
		retry()
		return
	}
	if v.survey != nil {
		o.Tasks.survey(v.survey, live, func(found *findings) { o.decide(r, found, live, reply) }, retry)
		return
	}
	if v.changed {
		o.scheduler.urgent, o.reconciler.changed = true, true
	}
	result := &placementpb.PlacementResult{Id: r.Id, Outcome: v.outcome, Message: v.message, Job: v.job, Preview: v.preview, Risks: v.risks}
	if v.report == nil {
		reply(result)
		return
	}
	// Every action may be repeated, so a retry is safe even after a change.
	o.Tasks.add(work{abandon: retry, run: func(s *snapshot) func() {
		v.report(s, result)
		return func() { reply(result) }
	}})
}

// membersKnown reports whether the view of the members can decide a request. A change of members
// must be applied and its ranges counted first, and a new sequencer must know who is alive.
func (o *Operator) membersKnown(roughly bool) bool {
	v := o.view
	return v.meta.Desc != nil && (roughly || v.generation == v.records().Proposed.Generation() && o.reconciler.counted() &&
		!slices.ContainsFunc(v.members, func(m planner.Member) bool {
			return !m.Heard && !m.Down && (v.compactMeta || v.meta.Desc.ReplicaOn(m.NodeID) != nil)
		}))
}

// rule validates a request, and carries it out if it may. found is nil before its survey.
func (o *Operator) rule(r *placementpb.PlacementRequest, found *findings) ruling {
	status := func(s *snapshot, result *placementpb.PlacementResult) { result.Status = s.status(r.WithRanges) }
	switch r.Action {
	case placementpb.PlacementRequest_ACTION_STATUS:
		return ruling{report: status}
	case placementpb.PlacementRequest_ACTION_PLAN:
		return ruling{report: func(s *snapshot, result *placementpb.PlacementResult) {
			result.Plan, _ = planner.Forecast(s.cluster(true))
		}}
	case placementpb.PlacementRequest_ACTION_SET:
		v := o.ruleOnSettings(r)
		v.report = status
		return v
	case placementpb.PlacementRequest_ACTION_MOVE:
		return o.ruleOnMove(r)
	case placementpb.PlacementRequest_ACTION_MERGE:
		return o.ruleOnMerge(r)
	case placementpb.PlacementRequest_ACTION_DRAIN:
		return o.ruleOnDrain(r, found)
	case placementpb.PlacementRequest_ACTION_UNDRAIN:
		if found == nil { // it must not overtake a drain that waits for its survey
			return ruling{survey: func(*snapshot) findings { return findings{} }}
		}
		return o.ruleOnUndrain(r.NodeId)
	case placementpb.PlacementRequest_ACTION_REBALANCE:
		return o.ruleOnRebalance(r.Poll, found)
	case placementpb.PlacementRequest_ACTION_CANCEL:
		return o.ruleOnCancel(r.JobId, found)
	case placementpb.PlacementRequest_ACTION_SET_RULE:
		return o.ruleOnSetRule(r, found)
	case placementpb.PlacementRequest_ACTION_REMOVE_RULE:
		return o.ruleOnRemoveRule(r, found)
	case placementpb.PlacementRequest_ACTION_LABEL:
		return o.ruleOnLabels(r, found)
	case placementpb.PlacementRequest_ACTION_SCATTER:
		return o.ruleOnScatter(r, found)
	case placementpb.PlacementRequest_ACTION_SPLIT_BY_LOAD:
		return o.ruleOnSplitByLoad(r)
	case placementpb.PlacementRequest_ACTION_EXPLAIN:
		return ruling{report: func(s *snapshot, result *placementpb.PlacementResult) { explain(s, r.RangeId, result) }}
	}
	return rejection(outcomeInvalid, "the sequencer does not know this request; upgrade all members")
}

func noSuchNode(nodeID uint64) ruling {
	return rejection(outcomeNotFound, "node %x is not a member", nodeID)
}

func noSuchRange(rangeID uint64) ruling {
	return rejection(outcomeNotFound, "range %d does not exist", rangeID)
}

// ruleOnSettings stores the given settings. A size limit that is off is stored as absent, as every release reads that.
func (o *Operator) ruleOnSettings(r *placementpb.PlacementRequest) ruling {
	if r.Replicas > placementpb.MaxReplicas {
		return rejection(outcomeInvalid, "replicas must be between 1 and %d, or auto", placementpb.MaxReplicas)
	}
	if err := r.Settings.Check(o.view.cfg.MinRangeMaxBytes); err != nil {
		return rejection(outcomeInvalid, "%v", err)
	}
	if r.Settings.GetRules() != nil {
		return rejection(outcomeInvalid, "rules are no setting")
	}
	if rule := o.view.layout.RuleFor(nil); r.Replicas != 0 && rule.LimitsMembers() {
		if l := planner.RangeLayout(o.view.members, int(r.Replicas)).Under(rule); l.Candidates() < l.Voters() {
			return rejection(outcomeImpossible, "ranges would need %d nodes, and only %d meet the default rule", l.Voters(), l.Candidates())
		}
	}
	if o.Tasks.full() || !quorumRegistered(o.view.meta.Desc, o.view.records().Proposed) {
		return ruling{retry: true}
	}
	next := withSettings(o.view, r.Settings)
	next.Header.Replicas = cmp.Or(r.Replicas, next.Header.Replicas)
	if next.Header.Settings.GetRangeMaxBytes() == 0 {
		next.Header.Settings.RangeMaxBytes = nil
	}
	o.cluster.ProposeMembers(next)
	return ruling{changed: true}
}

func (o *Operator) ruleOnMove(r *placementpb.PlacementRequest) ruling {
	x := o.table.get(r.RangeId)
	if x == nil {
		return noSuchRange(r.RangeId)
	}
	if job := o.view.moveJob(x.rangeState); job != nil && job.NodeId == r.NodeId && job.TargetNodeId == r.TargetNodeId && !x.abort {
		return pending(job)
	}
	for _, id := range []uint64{r.NodeId, r.TargetNodeId} {
		if !r.Poll && o.view.records().Proposed.Get(id) == nil {
			return noSuchNode(id)
		}
	}
	switch {
	case r.Poll && x.Desc.ReplicaOn(r.NodeId) == nil && x.Desc.HasVoterOn(r.TargetNodeId):
		return ruling{}
	case r.Poll && x.cancelled:
		return rejection(outcomeCancelled, "the move was cancelled")
	case r.Poll:
		return ruling{outcome: outcomeUnknown}
	case o.view.obstacle(x.rangeState) != "":
		return rejection(outcomeImpossible, "range %d %s", x.id(), o.view.obstacle(x.rangeState))
	case !x.Desc.HasVoterOn(r.NodeId):
		return rejection(outcomeImpossible, "node %s has no voting replica of range %d", o.view.label(r.NodeId), x.id())
	case x.Desc.ReplicaOn(r.TargetNodeId) != nil:
		return rejection(outcomeImpossible, "node %s already has a replica of range %d", o.view.label(r.TargetNodeId), x.id())
	case o.view.unfit(r.TargetNodeId, x.rangeState) != "":
		return rejection(outcomeImpossible, "node %s %s", o.view.label(r.TargetNodeId), o.view.unfit(r.TargetNodeId, x.rangeState))
	}
	order := planner.Order{From: r.NodeId, To: r.TargetNodeId, Cause: planner.Cause{Reason: reasonRequested, Detail: "an operator has asked for it"}}
	if slices.Contains(r.Accepted, string(risk.AllowFewerFailures)) {
		order.Accepted = planner.LowersSurvival
	}
	if v, unsafe := o.view.moveHazard(x.rangeState, order); unsafe {
		return v
	}
	o.reconciler.orderMove(x, order)
	row := o.table.edit(x)
	row.goal, row.pinnedUntil = nil, o.view.now+pinFor
	return ruling{changed: true, outcome: outcomePending, job: o.view.moveJob(x.rangeState)}
}

func (o *Operator) ruleOnMerge(r *placementpb.PlacementRequest) ruling {
	x := o.table.get(r.RangeId)
	merged := o.host.Absorbed(r.RightRangeId)
	switch {
	case merged && x != nil && x.Merging && r.Poll:
		return pending(&placementpb.PlacementJob{Id: mergeJobID(x.rangeState), Kind: placementpb.PlacementJob_KIND_MERGE, RangeId: x.id(), RemainingRanges: 1})
	case merged && (x != nil || r.Poll):
		return ruling{}
	case x == nil:
		return noSuchRange(r.RangeId)
	}
	y := o.table.get(o.host.Right(x.id()))
	switch {
	case y == nil:
		return rejection(outcomeImpossible, "range %d is the last range and has no right neighbour", x.id())
	case r.RightRangeId != 0 && r.RightRangeId != y.id():
		return rejection(outcomeImpossible, "range %d is no longer next to range %d, because it was split", x.id(), r.RightRangeId)
	case x.mergeWith == y.id():
		return pending(o.view.mergeJob(x.rangeState, y.rangeState))
	case r.Poll && x.cancelled:
		return rejection(outcomeCancelled, "the merge was cancelled")
	case r.Poll:
		return ruling{outcome: outcomeUnknown}
	}
	if why := o.view.mergeObstacle(x.rangeState, y.rangeState); why != "" {
		return ruling{outcome: outcomeImpossible, message: why}
	}
	if size, limit := x.figures.bytes+y.figures.bytes, o.view.settings().GetRangeMaxBytes(); limit > 0 && uint64(size) > limit && !o.view.paused() {
		return rejection(outcomeImpossible, "the merged range would have %d bytes and be split again; raise range-max-bytes (%d) or turn the planner off", size, limit)
	}
	row := o.table.edit(x)
	row.mergeWith, row.cancelled, row.mergeBackoff = y.id(), false, mergeBackoff{}
	return ruling{changed: true, outcome: outcomePending, job: o.view.mergeJob(row, y.rangeState)}
}

func (o *Operator) ruleOnDrain(r *placementpb.PlacementRequest, found *findings) ruling {
	progress := func(s *snapshot, result *placementpb.PlacementResult) { reportDrain(s, r.NodeId, result) }
	switch m := o.view.records().Proposed.Get(r.NodeId); {
	case m == nil:
		return noSuchNode(r.NodeId)
	case m.Draining && !r.DryRun:
		return ruling{report: progress}
	case r.Poll:
		return rejection(outcomeCancelled, "the drain was cancelled")
	case m.Role != roleVoter:
		return rejection(outcomeImpossible, "node %s is a learner or is being removed", o.view.label(r.NodeId))
	case found == nil:
		return ruling{survey: func(s *snapshot) findings { return surveyDrain(s, r.NodeId) }}
	case found.obstacle != "":
		return rejection(outcomeImpossible, "node %s cannot be drained: %s", o.view.label(r.NodeId), found.obstacle)
	}
	v, stop := consent(r, found)
	switch {
	case stop:
		return v
	case !quorumRegistered(o.view.meta.Desc, o.view.records().Proposed):
		return ruling{retry: true}
	}
	o.proposeDraining(r.NodeId, true)
	v.changed, v.report = true, progress
	return v
}

func (o *Operator) ruleOnUndrain(nodeID uint64) ruling {
	switch m := o.view.records().Proposed.Get(nodeID); {
	case m == nil:
		return noSuchNode(nodeID)
	case !m.Draining:
		return ruling{}
	}
	o.proposeDraining(nodeID, false)
	return ruling{changed: true}
}

func (o *Operator) proposeDraining(nodeID uint64, draining bool) {
	next := nextMembers(o.view)
	next.Get(nodeID).Draining = draining
	o.cluster.ProposeMembers(next)
}

func (o *Operator) ruleOnRebalance(poll bool, found *findings) ruling {
	progress := func(s *snapshot, result *placementpb.PlacementResult) {
		left := s.rebalance.remaining
		if left == nil {
			left = s.forecast()
		}
		result.Outcome, result.Job = outcomePending, s.rebalanceJob(left)
	}
	switch last := o.view.rebalance; {
	case o.view.rebalancing():
		return ruling{report: progress}
	case poll && last.outcome == outcomeCancelled:
		return rejection(outcomeCancelled, "the rebalance was cancelled")
	case poll && last.outcome == outcomeImpossible:
		return rejection(outcomeImpossible, "the rebalance has stopped: %s", last.stoppedBy)
	case poll:
		return ruling{outcome: last.outcome}
	case found == nil:
		return ruling{survey: func(s *snapshot) findings { return findings{obstacle: rebalanceObstacle(s)} }}
	case found.obstacle != "":
		return ruling{outcome: outcomeImpossible, message: found.obstacle}
	}
	o.view.setRebalance(rebalance{outcome: outcomePending})
	o.reconciler.stale = true
	return ruling{changed: true, report: progress}
}

func (o *Operator) ruleOnCancel(jobID string, found *findings) ruling {
	if found == nil {
		return ruling{survey: func(s *snapshot) findings { return findings{jobs: s.jobs()} }}
	}
	// The job of a range may have ended since the snapshot.
	job := found.jobs.get(jobID)
	x := o.table.get(job.GetRangeId())
	switch kind := job.GetKind(); {
	case kind == placementpb.PlacementJob_KIND_DRAIN:
		return o.ruleOnUndrain(job.NodeId)
	case kind == placementpb.PlacementJob_KIND_REBALANCE:
		o.view.setRebalance(rebalance{outcome: outcomeCancelled, stoppedBy: "it was cancelled"})
		return ruling{changed: true}
	case kind == placementpb.PlacementJob_KIND_REPAIR:
		return rejection(outcomeImpossible, "a repair would begin again; to stop it, run `hawser cluster set repair-after=off`")
	case kind == placementpb.PlacementJob_KIND_RESIZE:
		return rejection(outcomeImpossible, "the job follows the setting `replicas`; change that with `hawser cluster set`")
	case x == nil:
	case kind == placementpb.PlacementJob_KIND_MERGE && o.host.MergeDecided(x.id()):
		return rejection(outcomeImpossible, "the merge has begun and ends within seconds")
	case kind == placementpb.PlacementJob_KIND_MERGE && x.mergeWith != 0:
		o.host.CancelMerge(x.id())
		row := o.table.edit(x)
		row.mergeWith, row.cancelled = 0, true
		return ruling{changed: true}
	case kind == placementpb.PlacementJob_KIND_MOVE && o.view.moveJob(x.rangeState) != nil:
		return o.ruleOnCancelledMove(x, found.jobs)
	}
	return rejection(outcomeNotFound, "job %q does not exist; it may have finished", strings.ToValidUTF8(jobID, "?"))
}

func (o *Operator) ruleOnCancelledMove(x *rangeEntry, jobs jobList) ruling {
	if slices.ContainsFunc(jobs, func(merge *placementpb.PlacementJob) bool {
		left := o.table.get(merge.RangeId)
		return merge.Kind == placementpb.PlacementJob_KIND_MERGE && left != nil && (left == x || left.mergeWith == x.id())
	}) {
		return rejection(outcomeImpossible, "the move prepares a merge and would begin again; cancel the merge first")
	}
	if why := o.view.moveIsFinal(x.rangeState, o.view.moveJob(x.rangeState)); why != "" {
		return ruling{outcome: outcomeImpossible, message: why}
	}
	row := o.table.edit(x)
	row.cancelled, row.goal, row.pinnedUntil = true, nil, o.view.now+pinFor
	o.reconciler.abandonMove(x)
	return ruling{changed: true}
}
