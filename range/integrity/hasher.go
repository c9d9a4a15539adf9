package integrity

import (
	"errors"
	"sync/atomic"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/internal/background/pacing"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// resolveTimeouts is for how many election timeouts a hash waits for its replica.
const resolveTimeouts = 5

// Hasher is a node's part in a comparison of replicas. Its errors are gRPC statuses, with the codes
// that proxy/admin expects.
type Hasher struct {
	m *Monitor
	// scans allows one scan at full speed at a time, however many checks run. Those of the scrub
	// share a budget instead.
	scans background.Lock
}

// Hash hashes a local replica at a revision and checks its derived state, or records a verdict.
func (h *Hasher) Hash(t *background.Task, r *placementpb.HashReplicaRequest) (*placementpb.HashReplicaResponse, error) {
	if err := placementpb.CheckCluster(h.m.cfg.ClusterID, r.ClusterId); err != nil {
		return nil, err
	}
	p := rangepb.Piece{RangeID: r.RangeId, Epoch: r.Epoch, Start: r.Start, End: r.End, Resolve: r.Resolve}
	if p.Span().IsEmpty() || r.Resolve < 0 || r.Revision < r.Resolve || r.Revision < r.Compacted {
		return nil, status.Error(codes.InvalidArgument, "the span is empty, or the revisions are out of order")
	}
	if r.Verdict != placementpb.HashReplicaRequest_VERDICT_UNSPECIFIED {
		h.m.Scrub.Journal.Record(p.Span(), t.Now(), r.Verdict == placementpb.HashReplicaRequest_VERDICT_PASSED)
		return &placementpb.HashReplicaResponse{}, nil
	}
	if r.Background {
		pace, paid := h.m.Scrub.Budget.Pace(t)
		defer paid()
		resp, err := h.scan(t, r, p, pace)
		h.m.Scrub.Bytes.Add(resp.GetBytes())
		return resp, err
	}
	if err := h.admit(r.ClusterId); err != nil {
		return nil, err
	}
	release, err := h.scans.Take(t)
	if err != nil {
		return nil, status.FromContextError(err).Err()
	}
	defer release()
	return h.scan(t, r, p, h.m.engine.Breaks())
}

// scan takes the hash first, since a compaction may soon pass its revision.
func (h *Hasher) scan(t *background.Task, r *placementpb.HashReplicaRequest, p rangepb.Piece, pace *pacing.Pacer) (*placementpb.HashReplicaResponse, error) {
	floors, err := mvcc.DecodeThresholds(r.Floors)
	if err != nil {
		return nil, status.Error(codes.InvalidArgument, err.Error())
	}
	err = h.await(t, p, r.ReplicaId)
	if pace.Begin(); err != nil {
		return nil, err
	}
	resp, err := h.m.cfg.Ranges.DigestAbove(t.Context(), p, r.Revision, mvcc.MaxThresholds(floors, mvcc.UniformThresholds(r.Compacted)), pace.Rest)
	if err != nil {
		return nil, h.status(r.RangeId, err)
	}
	found, err := h.m.checkDerived(t, p, r.Revision, pace, checkTimeOf(resp))
	if resp.Rebuilt = uint64(found); err == nil && r.Shared {
		found, err = h.m.checkShared(t, pace)
		resp.Rebuilt += uint64(found)
	}
	switch {
	case err == nil:
		resp.DerivedChecked = true
	case h.m.cfg.Ranges.Damaged.Has(r.RangeId):
		return nil, h.status(r.RangeId, err)
	default:
		var ofRange *rangepb.Error
		resp.DerivedError, resp.DerivedRetry = err.Error(), errors.Is(err, errRangeChanged) || errors.As(err, &ofRange)
	}
	return resp, nil
}

// await waits for the replica to resolve a piece. It may have been down while its range quiesced,
// so the range is woken.
func (h *Hasher) await(t *background.Task, p rangepb.Piece, replicaID uint64) error {
	if h.m.cfg.Ranges.Damaged.Has(p.RangeID) {
		return h.status(p.RangeID, errors.New("the replica has stopped"))
	}
	if !h.m.cfg.Ranges.HasReplica(p.RangeID, replicaID) {
		h.m.cfg.Routes.Nudge(p.RangeID)
		return status.Error(codes.Aborted, "the node does not have the replica")
	}
	var (
		result atomic.Pointer[error]
		ended  background.Signal
	)
	h.m.cfg.Ranges.Await(p.RangeID, p.Epoch, p.Resolve, func(err error) {
		result.Store(&err)
		ended.Notify()
	})
	for range resolveTimeouts {
		if !t.Wait(&ended, h.m.cfg.ElectionTimeout) {
			return status.FromContextError(t.Context().Err()).Err()
		}
		if err := result.Load(); err != nil {
			return h.status(p.RangeID, *err)
		}
		h.m.cfg.Routes.Nudge(p.RangeID)
	}
	return status.Errorf(codes.Unavailable, "the replica has not reached revision %d", p.Resolve)
}

// status maps the error of a hash. Compactions, pending deletions and changes of the range all pass.
func (h *Hasher) status(rangeID uint64, err error) error {
	switch {
	case err == nil:
		return nil
	case h.m.cfg.Ranges.Damaged.Has(rangeID):
		return status.Errorf(codes.DataLoss, "corrupt: %v", err)
	}
	return status.Error(codes.Aborted, err.Error())
}

// MarkCorrupt stops a local replica that differs from the majority.
func (h *Hasher) MarkCorrupt(r *placementpb.MarkCorruptRequest) error {
	if err := h.admit(r.ClusterId); err != nil {
		return err
	}
	if err := h.m.cfg.Ranges.MarkCorrupt(r.RangeId, r.ReplicaId, r.Epoch); err != nil {
		return status.Error(codes.Aborted, err.Error())
	}
	return nil
}

func (h *Hasher) admit(clusterID uint64) error {
	if err := placementpb.CheckCluster(h.m.cfg.ClusterID, clusterID); err != nil {
		return err
	}
	if !h.m.cfg.HasCut() {
		return status.Error(codes.Aborted, "the node has not reached the sequencer yet")
	}
	return nil
}
