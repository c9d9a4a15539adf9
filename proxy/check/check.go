// Package check compares the replicas of ranges by hash. It runs on any node or proxy, and asks
// every voter of a range for the hash of its data at one revision. Each also checks its derived state.
//
// It must never stop a replica without a majority against it.
package check

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.uber.org/zap"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// Checker checks one range at a time, which is all the pacing that it needs: the nodes pace their
// own scans. Its fields are required, and are used concurrently.
type Checker struct {
	ClusterID, NodeID uint64
	// Local has the replicas of this node. It is nil on a standalone proxy.
	Local Local
	// Call sends a request to another member, and calls done exactly once.
	Call   func(node uint64, method string, in, out proto.Message, timeout time.Duration, done func(error)) (cancel func())
	Alarms Alarms
	// Floors returns revisions that no GC threshold is above, apart from the compacted revision.
	Floors func() mvcc.Thresholds
	// Range returns the range that has a key, as far as this server knows.
	Range func(key []byte) *rangepb.RangeDescriptor
	// Ask queries the sequencer for some ranges. It retries until the timeout while none serves.
	Ask    func(t *background.Task, timeout time.Duration, ranges []*placementpb.RangeEpoch) (*placementpb.QueryAnswer, error)
	Logger *zap.Logger
}

// maxAttempts bounds the comparisons of a range that compactions, splits, merges or moves abort.
const maxAttempts = 6

// Check checks the ranges that have keys of spans, which are disjoint and in key order. It reports
// its start with a nil result, and then each range. A range that splits meanwhile is checked in
// parts. The error is that of a stopped task, of report, or of a sequencer that does not answer.
func (c *Checker) Check(t *background.Task, spans []rangepb.Span, report func(result *adminpb.RangeCheck, remaining int) error) error {
	if err := report(nil, len(spans)); err != nil {
		return err
	}
	s := &scope{}
	// The state that belongs to no range takes as long as many ranges, so only a check of all keys includes it.
	if (rangepb.Span{}).Tiles(spans...) {
		s.shared = map[uint64]bool{}
	}
	for len(spans) > 0 {
		checked, result, err := c.checkAndRecord(t, spans[0].Start, s)
		if err != nil {
			return err
		}
		spans = after(spans, checked.End)
		if err := report(result, len(spans)); err != nil {
			return err
		}
	}
	return nil
}

// after returns what remains of spans from end on. It changes spans.
func after(spans []rangepb.Span, end []byte) []rangepb.Span {
	if len(end) == 0 {
		return nil
	}
	for len(spans) > 0 && len(spans[0].End) > 0 && bytes.Compare(spans[0].End, end) <= 0 {
		spans = spans[1:]
	}
	if len(spans) > 0 && bytes.Compare(spans[0].Start, end) < 0 {
		spans[0].Start = end
	}
	return spans
}

var errRefused = errors.New("the sequencer keeps refusing the query for a range; try again")

// checkAt checks the range that has a key, and acts on the result. A difference counts only if a
// second comparison shows it too, so that a fault in one scan costs no replica.
func (c *Checker) checkAt(t *background.Task, key []byte, s *scope) (*rangepb.RangeDescriptor, *adminpb.RangeCheck, error) {
	var suspects []uint64
	for attempt, pause := 1, rangeRetryPause; ; attempt, pause = attempt+1, 2*pause {
		d := c.Range(key)
		last := attempt >= maxAttempts
		result, aborted, err := c.compare(t, d, s, last)
		if err != nil && (last || !errors.Is(err, errRefused)) {
			return nil, nil, err
		}
		if err == nil && (!aborted || last) {
			differing := differing(result)
			switch {
			case len(differing) == 0 || slices.Equal(differing, suspects):
				if outdated, err := c.act(t, d, result); err != nil || !outdated || last {
					return d, result, err
				}
				suspects = nil
			case attempt > maxAttempts:
				unconfirmed(result)
				return d, result, nil
			default:
				suspects = differing
			}
		}
		if !t.Sleep(pause) {
			return nil, nil, t.Context().Err()
		}
	}
}

// compare hashes all voters at the newest revision, above the floors of their keys. aborted says that another attempt may get
// more hashes.
func (c *Checker) compare(t *background.Task, d *rangepb.RangeDescriptor, s *scope, last bool) (result *adminpb.RangeCheck, aborted bool, err error) {
	replicas, err := s.replicas(d, c.NodeID)
	if err != nil {
		return nil, false, err
	}
	at, err := c.Query(t, d)
	if err != nil {
		return nil, false, err
	}
	if at.Refused || len(at.Marks) != 1 {
		return nil, false, fmt.Errorf("%w (range %d: %s)", errRefused, d.RangeId, at.Reason)
	}
	again, floors := make([]bool, len(replicas)), c.floors(d.Span().Clip(s.within), at.Revision, last)
	checks := make([]*adminpb.ReplicaCheck, len(replicas)) // After a stop, the tasks outlive this call and its results.
	if !t.Parallel(len(replicas), func(t *background.Task, i int) {
		request := s.request(d, replicas[i], at)
		request.Floors = floors
		checks[i], again[i] = c.hash(t, replicas[i], request)
	}) {
		return nil, false, t.Context().Err()
	}
	result = &adminpb.RangeCheck{RangeId: d.RangeId, Revision: at.Revision, Replicas: checks}
	s.note(result)
	judge(result)
	return result, slices.Contains(again, true), nil
}

// hash asks one replica. again says that another attempt may get more from it.
func (c *Checker) hash(t *background.Task, of *rangepb.Replica, request *placementpb.HashReplicaRequest) (_ *adminpb.ReplicaCheck, again bool) {
	r := &adminpb.ReplicaCheck{NodeId: of.NodeId, ReplicaId: of.ReplicaId}
	h, err := c.hashReplica(t, r.NodeId, request)
	if err != nil {
		r.State, r.Error = adminpb.ReplicaCheck_STATE_UNAVAILABLE, status.Convert(err).Message()
		if status.Code(err) == codes.DataLoss {
			r.State = adminpb.ReplicaCheck_STATE_CORRUPT
		}
		return r, status.Code(err) == codes.Aborted
	}
	r.Hash, r.Versions, r.Bytes = h.Hash, h.Versions, h.Bytes
	r.DerivedChecked, r.Rebuilt = h.DerivedChecked, h.Rebuilt
	if h.DerivedError != "" {
		r.Error = "its derived state was not checked: " + h.DerivedError
	}
	return r, h.DerivedRetry
}

// floors returns the encoded floors of a span for a comparison at a revision, or nil if the cluster
// has none. The last attempt leaves out all history, so that no removal can abort it.
func (c *Checker) floors(span rangepb.Span, revision int64, last bool) []byte {
	floors := c.Floors()
	switch {
	case floors.Highest(nil, nil) == 0:
		return nil
	case last:
		return mvcc.UniformThresholds(revision).Encode()
	}
	return mvcc.MinThresholds(floors, mvcc.ThresholdsWithin(span.Start, span.End, revision, 0)).Encode()
}

// judge sets the outcome, and the state of each replica that has a hash. The majority is one of all
// voters, not of those that answered.
func judge(result *adminpb.RangeCheck) {
	votes := map[string]int{}
	majority := ""
	for _, r := range result.Replicas {
		if hash := string(r.Hash); hash != "" {
			if votes[hash]++; votes[hash] > len(result.Replicas)/2 {
				majority = hash
			}
		}
	}
	for _, r := range result.Replicas {
		switch {
		case len(r.Hash) == 0:
		case len(votes) == 1 || string(r.Hash) == majority:
			if r.State = adminpb.ReplicaCheck_STATE_OK; r.Error != "" {
				result.Outcome = max(result.Outcome, adminpb.RangeCheck_OUTCOME_INCOMPLETE)
			}
		case majority != "":
			r.State, r.Error = adminpb.ReplicaCheck_STATE_CORRUPT, "its data differs from the majority's"
		default:
			r.State = adminpb.ReplicaCheck_STATE_DISPUTED
		}
		result.Outcome = max(result.Outcome, outcomeOf[r.State])
	}
}

// outcomeOf is the least outcome of a range that has a replica in a state.
var outcomeOf = map[adminpb.ReplicaCheck_State]adminpb.RangeCheck_Outcome{
	adminpb.ReplicaCheck_STATE_UNSPECIFIED: adminpb.RangeCheck_OUTCOME_INCOMPLETE,
	adminpb.ReplicaCheck_STATE_OK:          adminpb.RangeCheck_OUTCOME_CONSISTENT,
	adminpb.ReplicaCheck_STATE_UNAVAILABLE: adminpb.RangeCheck_OUTCOME_INCOMPLETE,
	adminpb.ReplicaCheck_STATE_CORRUPT:     adminpb.RangeCheck_OUTCOME_CORRUPT,
	adminpb.ReplicaCheck_STATE_DISPUTED:    adminpb.RangeCheck_OUTCOME_NO_MAJORITY,
}

// differing returns the replicas whose hash is not that of a majority, if hashes differ.
func differing(result *adminpb.RangeCheck) (replicaIDs []uint64) {
	for _, r := range result.Replicas {
		if len(r.Hash) > 0 && r.State != adminpb.ReplicaCheck_STATE_OK {
			replicaIDs = append(replicaIDs, r.ReplicaId)
		}
	}
	return replicaIDs
}

// unconfirmed withdraws the differences of a result that no second comparison has shown.
func unconfirmed(result *adminpb.RangeCheck) {
	result.Outcome = adminpb.RangeCheck_OUTCOME_INCOMPLETE
	for _, r := range result.Replicas {
		if len(r.Hash) > 0 && r.State != adminpb.ReplicaCheck_STATE_OK {
			r.State, r.Error = adminpb.ReplicaCheck_STATE_UNAVAILABLE, "no second comparison confirmed that it differs; repeat the check"
		}
		result.Outcome = max(result.Outcome, outcomeOf[r.State])
	}
}

// act stops the minority, or raises the alarm if there is no majority. An unreadable replica has
// stopped by itself. outdated says that a replica refused, because the range is no longer d.
func (c *Checker) act(t *background.Task, d *rangepb.RangeDescriptor, result *adminpb.RangeCheck) (outdated bool, err error) {
	if result.Outcome == adminpb.RangeCheck_OUTCOME_NO_MAJORITY {
		c.Logger.Error("replicas differ and no majority agrees; raising the CORRUPT alarm", zap.Stringer("check", result))
		// The alarm names member 0, as in etcd when that cannot tell which member is corrupt.
		_, _, err := c.Alarms.Request(t, peerCallTimeout, pb.AlarmRequest_ACTIVATE, &pb.AlarmMember{Alarm: pb.AlarmType_CORRUPT})
		return false, err
	}
	for _, r := range result.Replicas {
		if len(r.Hash) == 0 || r.State != adminpb.ReplicaCheck_STATE_CORRUPT {
			continue
		}
		c.Logger.Error("replica differs from the majority; stopping it", zap.Uint64("range", result.RangeId),
			zap.Stringer("node", placementpb.NodeID(r.NodeId)), zap.Int64("revision", result.Revision))
		if err := c.markCorrupt(t, r.NodeId, &placementpb.MarkCorruptRequest{RangeId: d.RangeId, ReplicaId: r.ReplicaId, Epoch: d.Epoch}); err != nil {
			outdated = outdated || status.Code(err) == codes.Aborted
			r.Error += "; it could not be stopped, so repeat the check: " + status.Convert(err).Message()
		}
	}
	return outdated, t.Context().Err()
}
