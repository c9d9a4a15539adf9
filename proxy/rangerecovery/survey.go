package rangerecovery

import (
	"cmp"
	"slices"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// survey is what the sequencer and the live members know of some adjacent ranges.
type survey struct {
	*placementpb.Ledgers
	members *placementpb.NodeList
	// answers are by node. Every live member that is listed for one of the ranges has one.
	answers map[uint64]*placementpb.RecoveryAnswer
}

// surveyAround returns a range, and a survey that also has the other keys of the replicas that hold its keys.
func (r *Recoverer) surveyAround(t *background.Task, rangeID uint64) (*placementpb.RangeLedger, *survey, error) {
	s, err := r.survey(t, &placementpb.PlacementRequest{RangeId: rangeID})
	if err != nil {
		return nil, nil, err
	}
	d := s.Ranges[0].Desc
	spans := []rangepb.Span{d.Span()}
	for _, replica := range d.Replicas {
		for _, h := range s.answers[replica.NodeId].GetHoldings() {
			spans = append(spans, h.Desc.Span())
		}
	}
	if wider := rangepb.Union(spans)[0]; !wider.Equal(d.Span()) {
		if s, err = r.survey(t, &placementpb.PlacementRequest{Start: wider.Start, End: wider.End}); err != nil {
			return nil, nil, err
		}
	}
	for _, x := range s.Ranges {
		if x.Desc.RangeId == d.RangeId {
			return x, s, nil
		}
	}
	return nil, nil, errOutdated
}

// survey asks about the ranges that a request names.
func (r *Recoverer) survey(t *background.Task, which *placementpb.PlacementRequest) (*survey, error) {
	which.Action, which.Permit = placementpb.PlacementRequest_ACTION_LEDGERS, placementpb.Unchecked
	result, err := r.ask(t, which)
	if err != nil {
		return nil, err
	}
	s := &survey{Ledgers: result.Ledgers, members: r.Members(), answers: map[uint64]*placementpb.RecoveryAnswer{}}
	keys := spanOf(s.Ranges)
	live := slices.DeleteFunc(slices.Clone(s.members.Nodes), func(n *placementpb.Node) bool { return s.isDown(n.NodeId) })
	answers, errs := make([]*placementpb.RecoveryAnswer, len(live)), make([]error, len(live))
	finished := t.Parallel(len(live), func(t *background.Task, i int) {
		call := &placementpb.RecoveryCall{Step: &placementpb.RecoveryCall_Holdings{Holdings: &placementpb.HoldingsRequest{Start: keys.Start, End: keys.End}}}
		answers[i], errs[i] = r.step(t, live[i].NodeId, call, askTimeout)
	})
	if !finished {
		return nil, status.Error(codes.Canceled, "hawser: the recovery was stopped")
	}
	for i, n := range live {
		if errs[i] == nil {
			s.answers[n.NodeId] = answers[i]
		} else if slices.ContainsFunc(s.Ranges, func(x *placementpb.RangeLedger) bool { return x.Desc.ReplicaOn(n.NodeId) != nil }) {
			return nil, status.Errorf(codes.FailedPrecondition, "hawser: node %s has a replica and does not count as down yet, but did not answer; try again: %s",
				n.Name, status.Convert(errs[i]).Message())
		}
	}
	return s, nil
}

// spanOf returns the keys of some adjacent ranges.
func spanOf(ranges []*placementpb.RangeLedger) rangepb.Span {
	return rangepb.Span{Start: ranges[0].Desc.Start, End: ranges[len(ranges)-1].Desc.End}
}

func (s *survey) isDown(nodeID uint64) bool { return slices.Contains(s.Down, nodeID) }

func (s *survey) isCorrupt(nodeID, rangeID uint64) bool {
	return slices.Contains(s.answers[nodeID].GetCorruptRanges(), rangeID)
}

// holding returns a node's replica of a range, or nil.
func (s *survey) holding(nodeID, rangeID uint64) *placementpb.HeldReplica {
	for _, h := range s.answers[nodeID].GetHoldings() {
		if h.Desc.RangeId == rangeID {
			return h
		}
	}
	return nil
}

// replicasOf returns the newest descriptor of a range. A replica may have applied a change that nobody has reported.
func (s *survey) replicasOf(d *rangepb.RangeDescriptor) *rangepb.RangeDescriptor {
	newest := d
	for _, n := range s.members.Nodes {
		if h := s.holding(n.NodeId, d.RangeId); h != nil && h.Desc.ReplicaSetVersion > newest.ReplicaSetVersion {
			newest = h.Desc
		}
	}
	return newest
}

// origin returns the recovery of which a range is the successor, or nil.
func (s *survey) origin(rangeID uint64) *placementpb.Recovery {
	for _, r := range s.Recoveries.GetAll() {
		if r.Successor.RangeId == rangeID {
			return r
		}
	}
	return nil
}

// isLost reports whether a range has no quorum of voters that are up and sound, or is a successor that was never founded.
func (s *survey) isLost(x *placementpb.RangeLedger) bool {
	d := s.replicasOf(x.Desc)
	if r := s.origin(d.RangeId); r != nil && d.ReplicaSetVersion == 0 && s.holding(r.Founder(), d.RangeId) == nil {
		return true
	}
	return !d.IsQuorum(func(r *rangepb.Replica) bool { return !s.isDown(r.NodeId) && !s.isCorrupt(r.NodeId, d.RangeId) })
}

// survivor is a node that has all keys of some lost ranges, and whose replicas of them have no other keys.
type survivor struct {
	nodeID uint64
	ranges []*placementpb.RangeLedger
	// resolved and logged are the lowest among those replicas.
	resolved, logged int64
}

// bestSurvivor returns the one with the newest data of a range, or nil.
func (s *survey) bestSurvivor(x *placementpb.RangeLedger) (best *survivor) {
	for _, replica := range s.replicasOf(x.Desc).Replicas {
		v := s.survivorOn(replica.NodeId, x.Desc.Span())
		if v != nil && (best == nil || cmp.Or(cmp.Compare(v.logged, best.logged), cmp.Compare(v.resolved, best.resolved)) > 0) {
			best = v
		}
	}
	return best
}

// survivorOn returns nil unless a node is a survivor for a span. One that has missed a merge has several replicas of
// it, and one that has missed a split has the keys of several ranges.
func (s *survey) survivorOn(nodeID uint64, span rangepb.Span) *survivor {
	var v *survivor
	var spans []rangepb.Span
	for _, h := range s.answers[nodeID].GetHoldings() {
		switch {
		case !h.Desc.Span().Overlaps(span):
			continue
		case s.isCorrupt(nodeID, h.Desc.RangeId):
			return nil
		case v == nil:
			v = &survivor{nodeID: nodeID, resolved: h.Resolved, logged: h.Logged}
		}
		v.resolved, v.logged = min(v.resolved, h.Resolved), min(v.logged, h.Logged)
		spans = append(spans, h.Desc.Span())
	}
	if v == nil {
		return nil
	}
	held := rangepb.Span{Start: spans[0].Start, End: spans[len(spans)-1].End}
	if !held.Tiles(spans...) || !held.Covers(span) {
		return nil
	}
	for _, x := range s.Ranges {
		if x.Desc.Span().Overlaps(held) {
			v.ranges = append(v.ranges, x)
		}
	}
	if !spanOf(v.ranges).Equal(held) || slices.ContainsFunc(v.ranges, func(x *placementpb.RangeLedger) bool { return !s.isLost(x) }) {
		return nil
	}
	return v
}

// roomiest returns the best member for a range that begins without a replica, or 0. That is one which the range's
// rule admits, and which has no replica to erase first.
func (s *survey) roomiest(span rangepb.Span) (nodeID uint64) {
	rule := s.members.Rules().For(span.Start)
	var best []uint64
	for _, n := range s.members.Nodes {
		answer := s.answers[n.NodeId]
		if answer == nil || !n.Role.Votes() || n.Role.Leaving() {
			continue
		}
		inTheWay := slices.ContainsFunc(answer.Holdings, func(h *placementpb.HeldReplica) bool { return h.Desc.Span().Overlaps(span) })
		merits := []uint64{count(rule.Admits(n)), count(!n.Draining), count(!inTheWay), answer.DiskFree}
		if slices.Compare(merits, best) > 0 {
			nodeID, best = n.NodeId, merits
		}
	}
	return nodeID
}

func count(holds bool) uint64 {
	if holds {
		return 1
	}
	return 0
}
