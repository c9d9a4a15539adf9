package sequencer

import (
	"fmt"
	"slices"
	"strconv"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/placement/planner"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// This file validates the requests of operators to the planner.

const (
	outcomeDone       = placementpb.PlacementOutcome_PLACEMENT_OUTCOME_DONE
	outcomePending    = placementpb.PlacementOutcome_PLACEMENT_OUTCOME_PENDING
	outcomeNotFound   = placementpb.PlacementOutcome_PLACEMENT_OUTCOME_NOT_FOUND
	outcomeInvalid    = placementpb.PlacementOutcome_PLACEMENT_OUTCOME_INVALID
	outcomeImpossible = placementpb.PlacementOutcome_PLACEMENT_OUTCOME_IMPOSSIBLE
	outcomeCancelled  = placementpb.PlacementOutcome_PLACEMENT_OUTCOME_CANCELLED
	outcomeUnknown    = placementpb.PlacementOutcome_PLACEMENT_OUTCOME_UNKNOWN

	reasonRequested = rangepb.MoveReason_MOVE_REASON_REQUESTED
	reasonLoad      = rangepb.MoveReason_MOVE_REASON_LOAD

	maxReplicas      = 7
	maxRangeMaxBytes = 1 << 50
)

// ruling is what a request comes to. Nothing changes unless apply is set; it is called once
// the cluster version allows it, and returns the job that it has started, if any.
type ruling struct {
	outcome placementpb.PlacementOutcome
	message string
	job     *placementpb.PlacementJob
	apply   func() *placementpb.PlacementJob
}

func rejection(outcome placementpb.PlacementOutcome, format string, args ...any) ruling {
	return ruling{outcome: outcome, message: fmt.Sprintf(format, args...)}
}

func pending(job *placementpb.PlacementJob) ruling { return ruling{outcome: outcomePending, job: job} }

// askPlacement answers a request once everything that the answer rests on is committed.
func (s *Sequencer) askPlacement(n *node, r *placementpb.PlacementRequest) {
	result := &placementpb.PlacementResult{Id: r.Id}
	switch {
	case !s.authentication.permits(r.Permit):
		result.Reason = placementpb.RefusalReason_REFUSAL_REASON_STALE_PERMIT
	case !s.membersKnown(r.Action == placementpb.PlacementRequest_ACTION_STATUS):
		result.Reason = placementpb.RefusalReason_REFUSAL_REASON_NOT_SERVING
	default:
		s.carryOut(r, result)
	}
	result.Refused = result.Reason != 0
	s.speech.placementResult(n, result, s.speech.rounds.needed(), s.proposals.newest)
}

// membersKnown reports whether the reconciler's view of the members can decide a request. A
// change of members must be applied first, and a new sequencer must know who is alive.
func (s *Sequencer) membersKnown(roughly bool) bool {
	r := &s.reconciler
	return r.metaGroup != nil && (roughly || r.generation == s.membership.proposedList().Generation() &&
		!slices.ContainsFunc(r.members, func(m planner.Member) bool { return !m.Heard && !m.Down && r.metaGroup.ReplicaOn(m.NodeID) != nil }))
}

func (s *Sequencer) carryOut(r *placementpb.PlacementRequest, result *placementpb.PlacementResult) {
	v := s.rule(r)
	if v.apply != nil {
		changesMembers := r.Action == placementpb.PlacementRequest_ACTION_SET || r.Action == placementpb.PlacementRequest_ACTION_DRAIN
		if changesMembers && !quorumRegistered(s.reconciler.metaGroup, s.membership.proposed) {
			result.Reason = placementpb.RefusalReason_REFUSAL_REASON_NOT_SERVING
			return
		}
		var ok bool
		if ok, result.Blockers = s.requireVersion(placementpb.Version2, 0); !ok {
			result.Reason = placementpb.RefusalReason_REFUSAL_REASON_NOT_SERVING
			if len(result.Blockers) > 0 {
				result.Reason = placementpb.RefusalReason_REFUSAL_REASON_CLUSTER_VERSION
			}
			return
		}
		if v.job = v.apply(); v.job != nil {
			v.outcome = outcomePending
		}
		s.planning.next, s.reconciler.due = 0, true
	}
	result.Outcome, result.Message, result.Job = v.outcome, v.message, v.job
	switch r.Action {
	case placementpb.PlacementRequest_ACTION_STATUS, placementpb.PlacementRequest_ACTION_SET:
		result.Status = s.placementStatus(r.WithRanges)
	case placementpb.PlacementRequest_ACTION_PLAN:
		result.Plan = planner.Forecast(s.survey(true))
	}
}

func (s *Sequencer) rule(r *placementpb.PlacementRequest) ruling {
	switch r.Action {
	case placementpb.PlacementRequest_ACTION_STATUS, placementpb.PlacementRequest_ACTION_PLAN:
		return ruling{}
	case placementpb.PlacementRequest_ACTION_SET:
		return s.ruleOnSettings(r)
	case placementpb.PlacementRequest_ACTION_MOVE:
		return s.ruleOnMove(r)
	case placementpb.PlacementRequest_ACTION_MERGE:
		return s.ruleOnMerge(r)
	case placementpb.PlacementRequest_ACTION_DRAIN:
		return s.ruleOnDrain(r)
	case placementpb.PlacementRequest_ACTION_UNDRAIN:
		return s.ruleOnUndrain(r.NodeId)
	case placementpb.PlacementRequest_ACTION_REBALANCE:
		return s.ruleOnRebalance(r.Poll)
	case placementpb.PlacementRequest_ACTION_CANCEL:
		return s.ruleOnCancel(r.JobId)
	}
	return rejection(outcomeInvalid, "the sequencer does not know this request; upgrade all members")
}

// label names a member in a message.
func (s *Sequencer) label(nodeID uint64) string {
	if name := s.membership.proposed.Get(nodeID).GetName(); name != "" {
		return strconv.Quote(name)
	}
	return placementpb.NodeID(nodeID).String()
}

func noSuchNode(nodeID uint64) ruling {
	return rejection(outcomeNotFound, "node %x is not a member", nodeID)
}

func noSuchRange(rangeID uint64) ruling {
	return rejection(outcomeNotFound, "range %d does not exist", rangeID)
}

func (s *Sequencer) ruleOnSettings(r *placementpb.PlacementRequest) ruling {
	if r.Replicas > maxReplicas {
		return rejection(outcomeInvalid, "replicas must be between 1 and %d, or auto", maxReplicas)
	}
	if size := r.Settings.WithDefaults().GetRangeMaxBytes(); size < s.cfg.MinRangeMaxBytes || size > maxRangeMaxBytes {
		return rejection(outcomeInvalid, "range-max-bytes must be between %d KiB and 1 PiB", s.cfg.MinRangeMaxBytes>>10)
	}
	return ruling{apply: func() *placementpb.PlacementJob {
		next := s.nextMembers()
		if r.Replicas > 0 {
			next.Header.Replicas = r.Replicas
		}
		if next.Header.Settings == nil {
			next.Header.Settings = &placementpb.Settings{}
		}
		proto.Merge(next.Header.Settings, r.Settings)
		s.proposeMembers(next)
		return nil
	}}
}

// unfit says why a member cannot receive a replica of a range, or returns "".
func (s *Sequencer) unfit(nodeID uint64, x *ledger) string {
	switch m, _ := s.reconciler.member(nodeID); {
	case m.Role != roleVoter:
		return "is a learner or is being removed"
	case m.Draining:
		return "is draining; undrain it first"
	case !m.Heard:
		return "is down"
	case s.reconciler.store(nodeID).space().Room < x.replicas.figures.bytes:
		return "has too little free space"
	}
	return ""
}

// obstacle says why no move or merge of a range can begin now, or returns "".
func (s *Sequencer) obstacle(x *ledger) string {
	switch from, _ := new(x.group(false)).PendingMove(); {
	case !s.reconciler.hasQuorum(x.desc):
		return "has lost its quorum"
	case from != 0:
		return fmt.Sprintf("is already moving; wait for job %s or cancel it", moveJobID(x))
	case x.merging():
		return "is being merged; try again"
	}
	return ""
}

func (s *Sequencer) ruleOnMove(r *placementpb.PlacementRequest) ruling {
	x := s.directory.get(r.RangeId)
	if x == nil {
		return noSuchRange(r.RangeId)
	}
	if job := s.moveJob(x); job != nil && job.NodeId == r.NodeId && job.TargetNodeId == r.TargetNodeId && !x.replicas.abort {
		return pending(job)
	}
	for _, id := range []uint64{r.NodeId, r.TargetNodeId} {
		if !r.Poll && s.membership.proposed.Get(id) == nil {
			return noSuchNode(id)
		}
	}
	switch {
	case r.Poll && x.desc.ReplicaOn(r.NodeId) == nil && x.desc.HasVoterOn(r.TargetNodeId):
		return ruling{}
	case r.Poll && x.replicas.cancelled:
		return rejection(outcomeCancelled, "the move was cancelled")
	case r.Poll:
		return ruling{outcome: outcomeUnknown}
	case s.obstacle(x) != "":
		return rejection(outcomeImpossible, "range %d %s", x.id, s.obstacle(x))
	case !x.desc.HasVoterOn(r.NodeId):
		return rejection(outcomeImpossible, "node %s has no voting replica of range %d", s.label(r.NodeId), x.id)
	case x.desc.ReplicaOn(r.TargetNodeId) != nil:
		return rejection(outcomeImpossible, "node %s already has a replica of range %d", s.label(r.TargetNodeId), x.id)
	case s.unfit(r.TargetNodeId, x) != "":
		return rejection(outcomeImpossible, "node %s %s", s.label(r.TargetNodeId), s.unfit(r.TargetNodeId, x))
	}
	return ruling{apply: func() *placementpb.PlacementJob {
		s.orderMove(x, planner.Order{From: r.NodeId, To: r.TargetNodeId, Reason: reasonRequested})
		x.replicas.pinnedUntil = s.planning.now + pinFor
		return s.moveJob(x)
	}}
}

// neighbour returns the range to the right of x, or nil.
func (s *Sequencer) neighbour(x *ledger) *ledger {
	if len(x.desc.End) == 0 {
		return nil
	}
	return s.directory.lookup(x.desc.End)
}

func (s *Sequencer) ruleOnMerge(r *placementpb.PlacementRequest) ruling {
	x := s.directory.get(r.RangeId)
	merged := r.RightRangeId != 0 && r.RightRangeId < s.directory.nextID && s.directory.get(r.RightRangeId) == nil
	switch {
	case merged && x != nil && x.merging() && r.Poll:
		return pending(&placementpb.PlacementJob{Id: mergeJobID(x), Kind: placementpb.PlacementJob_KIND_MERGE, RangeId: x.id, RemainingRanges: 1})
	case merged && (x != nil || r.Poll):
		return ruling{}
	case x == nil:
		return noSuchRange(r.RangeId)
	}
	y := s.neighbour(x)
	switch {
	case y == nil:
		return rejection(outcomeImpossible, "range %d is the last range and has no right neighbour", x.id)
	case r.RightRangeId != 0 && r.RightRangeId != y.id:
		return rejection(outcomeImpossible, "range %d is no longer next to range %d, because it was split", x.id, r.RightRangeId)
	case x.replicas.mergeWith == y.id:
		return pending(s.mergeJob(x, y))
	case r.Poll && x.replicas.cancelled:
		return rejection(outcomeCancelled, "the merge was cancelled")
	case r.Poll:
		return ruling{outcome: outcomeUnknown}
	}
	if why := s.mergeObstacle(x, y); why != "" {
		return ruling{outcome: outcomeImpossible, message: why}
	}
	if size, limit := x.replicas.figures.bytes+y.replicas.figures.bytes, s.settings().GetRangeMaxBytes(); uint64(size) > limit && !s.paused() {
		return rejection(outcomeImpossible, "the merged range would have %d bytes and be split again; raise range-max-bytes (%d) or turn the planner off", size, limit)
	}
	return ruling{apply: func() *placementpb.PlacementJob {
		x.replicas.mergeWith, x.replicas.cancelled, x.replicas.mergeBackoff = y.id, false, mergeBackoff{}
		return s.mergeJob(x, y)
	}}
}

// mergeObstacle says why two neighbours cannot be merged until something changes, or returns "".
func (s *Sequencer) mergeObstacle(x, y *ledger) string {
	layout := s.reconciler.ranges
	for _, z := range []*ledger{x, y} {
		for _, replica := range z.desc.Replicas {
			switch m, _ := s.reconciler.member(replica.NodeId); {
			case !m.Heard:
				return fmt.Sprintf("a merge needs every replica, and node %s of range %d is down", s.label(m.NodeID), z.id)
			case m.Role != roleVoter:
				return fmt.Sprintf("range %d has a replica on node %s, which is a learner or is being removed", z.id, s.label(m.NodeID))
			case m.Draining:
				return fmt.Sprintf("range %d has a replica on node %s, which is draining", z.id, s.label(m.NodeID))
			}
		}
		g := z.group(true) // A corrupt replica never reports, whether or not it will be repaired.
		if from, _ := g.PendingMove(); from == 0 && !z.replicas.busy() && !layout.Steady(&g) {
			return fmt.Sprintf("range %d lacks a replica or has a corrupt one; see `hawser cluster status`", z.id)
		}
	}
	if !layout.CanJoin(new(x.group(false)), y.desc) && !layout.CanJoin(new(y.group(false)), x.desc) {
		return fmt.Sprintf("ranges %d and %d must be on the same nodes, and these have too little free space", x.id, y.id)
	}
	return ""
}

func (s *Sequencer) ruleOnDrain(r *placementpb.PlacementRequest) ruling {
	m := s.membership.proposed.Get(r.NodeId)
	switch {
	case m == nil:
		return noSuchNode(r.NodeId)
	case m.Draining:
		if job := s.drainJob(m.NodeId); job != nil {
			return pending(job)
		}
		return ruling{}
	case r.Poll:
		return rejection(outcomeCancelled, "the drain was cancelled")
	case m.Role != roleVoter:
		return rejection(outcomeImpossible, "node %s is a learner or is being removed", s.label(m.NodeId))
	}
	if why := s.drainObstacle(m.NodeId); why != "" {
		return rejection(outcomeImpossible, "node %s cannot be drained: %s", s.label(m.NodeId), why)
	}
	return ruling{apply: func() *placementpb.PlacementJob {
		s.proposeDraining(m.NodeId, true)
		return s.drainJob(m.NodeId)
	}}
}

// drainObstacle places a node's replicas elsewhere on paper, and says what fails, or returns "".
func (s *Sequencer) drainObstacle(nodeID uint64) string {
	c := s.survey(false)
	layout := planner.RangeLayout(c.Members, c.Replicas)
	staying := 0
	for i := range c.Members {
		m := &c.Members[i]
		if m.Draining = m.Draining || m.NodeID == nodeID; m.Role == roleVoter && !m.Draining {
			staying++
		}
	}
	if staying < layout.Voters() {
		return fmt.Sprintf("each range needs %d replicas, and only %d nodes would remain; add a node, or lower `replicas` with `hawser cluster set`", layout.Voters(), staying)
	}
	for i := range c.Ranges {
		layout.Count(&c.Ranges[i].Group, 0)
	}
	for i := range c.Ranges {
		g := &c.Ranges[i].Group
		// A range that is moving frees a node when it has moved.
		if from, _ := g.PendingMove(); !g.Desc.HasVoterOn(nodeID) || from != 0 || len(g.Desc.Voters()) > layout.Voters() {
			continue
		}
		to := layout.Destination(g, nodeID)
		switch {
		case !s.reconciler.hasQuorum(g.Desc):
			return fmt.Sprintf("range %d has lost its quorum", g.Desc.RangeId)
		case to == nil:
			return fmt.Sprintf("no live node has room for range %d", g.Desc.RangeId)
		}
		layout.Order(&planner.Group{Desc: g.Desc, Bytes: g.Bytes, Order: &planner.Order{From: nodeID, To: to.NodeID}}, 0)
	}
	return ""
}

func (s *Sequencer) ruleOnUndrain(nodeID uint64) ruling {
	switch m := s.membership.proposed.Get(nodeID); {
	case m == nil:
		return noSuchNode(nodeID)
	case !m.Draining:
		return ruling{}
	}
	return ruling{apply: func() *placementpb.PlacementJob {
		s.proposeDraining(nodeID, false)
		return nil
	}}
}

func (s *Sequencer) proposeDraining(nodeID uint64, draining bool) {
	next := s.nextMembers()
	next.Get(nodeID).Draining = draining
	s.proposeMembers(next)
}

func (s *Sequencer) ruleOnRebalance(poll bool) ruling {
	switch p := &s.planning; {
	case p.rebalancing():
		return pending(s.rebalanceJob())
	case poll && p.rebalance == outcomeCancelled:
		return rejection(outcomeCancelled, "the rebalance was cancelled")
	case poll && p.rebalance == outcomeImpossible:
		return rejection(outcomeImpossible, "the rebalance has stopped: %s", p.stoppedBy)
	case poll:
		return ruling{outcome: p.rebalance}
	}
	if why := s.rebalanceObstacle(); why != "" {
		return ruling{outcome: outcomeImpossible, message: why}
	}
	return ruling{apply: func() *placementpb.PlacementJob {
		s.planning.rebalance, s.planning.remaining, s.reconciler.stale = outcomePending, nil, true
		s.followRebalance(s.survey(true), true)
		return s.rebalanceJob()
	}}
}

// rebalanceObstacle names a range that cannot move because of an outage, or returns "". A node
// that is being emptied is no obstacle while its replicas have somewhere to go.
func (s *Sequencer) rebalanceObstacle() (why string) {
	r := &s.reconciler
	for _, m := range r.members {
		if !m.Down {
			continue
		}
		emptied := m.Draining || m.Role.Leaving() || s.overdue(m.NodeID)
		s.directory.all(func(x *ledger) {
			switch {
			case why != "" || !x.desc.HasVoterOn(m.NodeID):
			case !r.hasQuorum(x.desc):
				why = fmt.Sprintf("range %d has lost its quorum; start its nodes, or see `hawser recover plan`", x.id)
			case !emptied || !x.replicas.busy() && r.ranges.Destination(new(x.group(false)), m.NodeID) == nil:
				why = fmt.Sprintf("node %s is down and holds range %d; start, drain or remove it", s.label(m.NodeID), x.id)
			}
		})
	}
	return why
}

func (s *Sequencer) ruleOnCancel(jobID string) ruling {
	jobs := s.placementJobs()
	at := slices.IndexFunc(jobs, func(job *placementpb.PlacementJob) bool { return job.Id == jobID })
	if at < 0 {
		return rejection(outcomeNotFound, "job %q does not exist; it may have finished", strings.ToValidUTF8(jobID, "?"))
	}
	job, cancel := jobs[at], func(undo func()) ruling {
		return ruling{apply: func() *placementpb.PlacementJob { undo(); return nil }}
	}
	x := s.directory.get(job.RangeId)
	switch job.Kind {
	case placementpb.PlacementJob_KIND_DRAIN:
		return s.ruleOnUndrain(job.NodeId)
	case placementpb.PlacementJob_KIND_REBALANCE:
		return cancel(func() { s.planning.rebalance = outcomeCancelled })
	case placementpb.PlacementJob_KIND_MERGE:
		if x.merging() && (x.merge == nil || x.merge.proposed) {
			return rejection(outcomeImpossible, "the merge has begun and ends within seconds")
		}
		return cancel(func() {
			if m := x.merge; m != nil && m.left == x {
				s.thaw(m)
			}
			x.replicas.mergeWith, x.replicas.cancelled = 0, true
		})
	case placementpb.PlacementJob_KIND_MOVE:
		if slices.ContainsFunc(jobs, func(merge *placementpb.PlacementJob) bool {
			left := s.directory.get(merge.RangeId)
			return merge.Kind == placementpb.PlacementJob_KIND_MERGE && (left == x || left.replicas.mergeWith == x.id)
		}) {
			return rejection(outcomeImpossible, "the move prepares a merge and would begin again; cancel the merge first")
		}
		if why := s.moveIsFinal(x, job); why != "" {
			return ruling{outcome: outcomeImpossible, message: why}
		}
		return cancel(func() {
			x.replicas.cancelled, x.replicas.pinnedUntil = true, s.planning.now+pinFor
			s.abandonMove(x)
		})
	case placementpb.PlacementJob_KIND_REPAIR:
		return rejection(outcomeImpossible, "a repair would begin again; to stop it, run `hawser cluster set repair-after=off`")
	}
	return rejection(outcomeImpossible, "the job follows the setting `replicas`; change that with `hawser cluster set`")
}

// moveIsFinal says why a move cannot be cancelled, or returns "".
func (s *Sequencer) moveIsFinal(x *ledger, job *placementpb.PlacementJob) string {
	incoming, _ := x.desc.Move()
	switch {
	case incoming != nil && !incoming.Learner, x.replicas.intent.GetChange().GetKind() == rangepb.ReplicaChange_KIND_PROMOTE:
		return "the new replica is already voting, so the move is about to finish"
	case job.Reason == rangepb.MoveReason_MOVE_REASON_DRAIN && s.membership.proposed.Get(job.NodeId).GetDraining():
		return fmt.Sprintf("the move would begin again; cancel job %s first", nodeJobID("drain", job.NodeId))
	case !s.paused() && (s.overdue(job.NodeId) || len(x.replicas.corrupt) > 0):
		return "the move is a repair and would begin again; run `hawser cluster set planner=off` first"
	}
	return ""
}

func (p *speech) placementResult(n *node, r *placementpb.PlacementResult, round, barrier uint64) {
	m := p.to(n)
	m.Body = &placementpb.FromSequencer_Placement{Placement: r}
	p.reply(n, m, round, barrier)
}
