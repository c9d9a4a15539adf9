package admin

import (
	"errors"
	"slices"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// CheckPart is some keys that the scrub checks.
type CheckPart struct {
	Span rangepb.Span
	// NodeID is the node that asks, and has a replica of the keys. A learner is checked alone.
	NodeID uint64
}

var errMoved = errors.New("this node no longer has a replica of the range")

// Scrub checks a part at the scrub's pace. It returns where it ended, which is earlier than the
// part if the range has been split.
func (c *Checker) Scrub(t *background.Task, p CheckPart) (end []byte, err error) {
	s := &scope{part: &p}
	d, _, err := c.checkAndRecord(t, p.Span.Start, s)
	if err != nil {
		return nil, err
	}
	return s.span(d).End, nil
}

// scope is what the comparisons of one check cover, and what they have found so far.
type scope struct {
	// part is nil for whole ranges at full speed.
	part *CheckPart
	// shared has the nodes that have checked the state that belongs to no range. It is nil if none
	// is to.
	shared map[uint64]bool
	// rebuilt sums the mismatches of each node over the attempts at one range.
	rebuilt map[uint64]uint64
}

// scopeOf returns the scope of a check on demand. The state that belongs to no range takes as long
// as many ranges, so only a check of all keys includes it.
func scopeOf(spans []rangepb.Span) *scope {
	if (rangepb.Span{}).Tiles(spans...) {
		return &scope{shared: map[uint64]bool{}}
	}
	return &scope{}
}

func (s *scope) span(d *rangepb.RangeDescriptor) rangepb.Span {
	if s.part == nil {
		return d.Span()
	}
	return d.Span().Clip(s.part.Span)
}

func (s *scope) replicas(d *rangepb.RangeDescriptor) ([]*rangepb.Replica, error) {
	if s.part == nil || d.HasVoterOn(s.part.NodeID) {
		return d.Voters(), nil
	}
	if own := d.ReplicaOn(s.part.NodeID); own != nil {
		return []*rangepb.Replica{own}, nil
	}
	return nil, errMoved
}

// request returns what a replica is asked. The shared state comes with a node's first range.
func (s *scope) request(d *rangepb.RangeDescriptor, r *rangepb.Replica, at *placementpb.QueryAnswer) *placementpb.HashReplicaRequest {
	span := s.span(d)
	return &placementpb.HashReplicaRequest{
		RangeId: d.RangeId, ReplicaId: r.ReplicaId, Epoch: d.Epoch, Start: span.Start, End: span.End,
		Revision: at.Revision, Compacted: at.Compacted, Resolve: min(at.Revision, at.Marks[0]),
		Background: s.part != nil, Shared: s.shared != nil && !s.shared[r.NodeId],
	}
}

// note takes the answers of one attempt, and adds what earlier ones have rebuilt.
func (s *scope) note(result *adminpb.RangeCheck) {
	for _, r := range result.Replicas {
		s.rebuilt[r.NodeId] += r.Rebuilt
		if r.Rebuilt = s.rebuilt[r.NodeId]; r.DerivedChecked && s.shared != nil {
			s.shared[r.NodeId] = true
		}
	}
}

// checkAndRecord is checkAt, and then tells the replicas whether the keys have passed.
func (c *Checker) checkAndRecord(t *background.Task, key []byte, s *scope) (*rangepb.RangeDescriptor, *adminpb.RangeCheck, error) {
	s.rebuilt = map[uint64]uint64{}
	d, result, err := c.checkAt(t, key, s)
	if err != nil {
		return nil, nil, err
	}
	span, verdict := s.span(d), placementpb.HashReplicaRequest_VERDICT_PASSED
	if result.Outcome != adminpb.RangeCheck_OUTCOME_CONSISTENT ||
		slices.ContainsFunc(result.Replicas, func(r *adminpb.ReplicaCheck) bool { return !r.DerivedChecked }) {
		verdict = placementpb.HashReplicaRequest_VERDICT_NOT_PASSED
	}
	for _, r := range result.Replicas {
		if r.DerivedChecked || s.part != nil && s.part.NodeID == r.NodeId {
			// A replica that misses the verdict has the keys checked again.
			_, _ = c.Nodes.Hash(t, r.NodeId, &placementpb.HashReplicaRequest{
				RangeId: d.RangeId, ReplicaId: r.ReplicaId, Start: span.Start, End: span.End, Verdict: verdict,
			})
		}
	}
	return d, result, nil
}
