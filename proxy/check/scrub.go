package check

import (
	"errors"
	"slices"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

var errMoved = errors.New("this node no longer has a replica of the range")

// Scrub checks some keys of which this node has a replica, at the scrub's pace. It returns where it ended, which is
// earlier than the span if the range has been split.
func (c *Checker) Scrub(t *background.Task, span rangepb.Span) (end []byte, err error) {
	d, _, err := c.checkAndRecord(t, span.Start, &scope{scrub: true, within: span})
	if err != nil {
		return nil, err
	}
	return d.Span().Clip(span).End, nil
}

// scope is what the comparisons of one check cover, and what they have found so far.
type scope struct {
	// A scrub is paced, and covers only the keys within a span. Any other check is within all keys.
	scrub  bool
	within rangepb.Span
	// shared has the nodes that have checked the state that belongs to no range. It is nil if none
	// is to.
	shared map[uint64]bool
	// rebuilt sums the mismatches of each node over the attempts at one range.
	rebuilt map[uint64]uint64
}

// replicas returns those that a node compares. Its learner is scrubbed alone.
func (s *scope) replicas(d *rangepb.RangeDescriptor, node uint64) ([]*rangepb.Replica, error) {
	if !s.scrub || d.HasVoterOn(node) {
		return d.Voters(), nil
	}
	if own := d.ReplicaOn(node); own != nil {
		return []*rangepb.Replica{own}, nil
	}
	return nil, errMoved
}

// request returns what a replica is asked. The shared state comes with a node's first range.
func (s *scope) request(d *rangepb.RangeDescriptor, r *rangepb.Replica, at *placementpb.QueryAnswer) *placementpb.HashReplicaRequest {
	span := d.Span().Clip(s.within)
	return &placementpb.HashReplicaRequest{
		RangeId: d.RangeId, ReplicaId: r.ReplicaId, Epoch: d.Epoch, Start: span.Start, End: span.End,
		Revision: at.Revision, Compacted: at.Compacted, Resolve: min(at.Revision, at.Marks[0]),
		Background: s.scrub, Shared: s.shared != nil && !s.shared[r.NodeId],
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
	span, verdict := d.Span().Clip(s.within), placementpb.HashReplicaRequest_VERDICT_PASSED
	if result.Outcome != adminpb.RangeCheck_OUTCOME_CONSISTENT ||
		slices.ContainsFunc(result.Replicas, func(r *adminpb.ReplicaCheck) bool { return !r.DerivedChecked }) {
		verdict = placementpb.HashReplicaRequest_VERDICT_NOT_PASSED
	}
	for _, r := range result.Replicas {
		if r.DerivedChecked || s.scrub && c.NodeID == r.NodeId {
			// A replica that misses the verdict has the keys checked again.
			_, _ = c.hashReplica(t, r.NodeId, &placementpb.HashReplicaRequest{
				RangeId: d.RangeId, ReplicaId: r.ReplicaId, Start: span.Start, End: span.End, Verdict: verdict,
			})
		}
	}
	return d, result, nil
}
