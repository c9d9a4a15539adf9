package host

import (
	"bytes"
	"errors"
	"fmt"
	"slices"

	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/range/replica"
	"github.com/hawser-kv/hawser/range/snapshot"
)

// Recover takes this node's step in the recovery of a range (R21). done is called once, on any goroutine. What
// only delays the step is no error, but the answer's obstacle.
func (h *Host) Recover(call *placementpb.RecoveryCall, done func(*placementpb.RecoveryAnswer, error)) {
	end := func(err error) {
		switch {
		case err == nil:
			done(&placementpb.RecoveryAnswer{}, nil)
		case errors.Is(err, errEarly), errors.Is(err, errReplacing), errors.Is(err, snapshot.ErrOverlap), errors.Is(err, snapshot.ErrPending):
			done(&placementpb.RecoveryAnswer{Obstacle: err.Error()}, nil)
		default:
			done(nil, err)
		}
	}
	h.Snapshots.cfg.Background(func() {
		switch step := call.Step.(type) {
		case *placementpb.RecoveryCall_Holdings:
			done(h.holdings(rangepb.Span{Start: step.Holdings.GetStart(), End: step.Holdings.GetEnd()}))
		case *placementpb.RecoveryCall_Seed:
			end(h.seeds.add(step.Seed))
		case *placementpb.RecoveryCall_Found:
			(&founding{h: h, order: step.Found, done: end}).start()
		default:
			end(fmt.Errorf("host: unknown step %T of a recovery", step))
		}
	})
}

// holdings describes the replicas that have keys of a span. One whose log is unreadable counts as corrupt.
func (h *Host) holdings(span rangepb.Span) (_ *placementpb.RecoveryAnswer, err error) {
	view := h.cfg.DB.NewSnapshot()
	defer func() { err = errors.Join(err, view.Close()) }()
	answer := &placementpb.RecoveryAnswer{DiskFree: h.Store.Disk().Free}
	answer.CorruptRanges, _ = h.Damaged.List()
	for _, d := range h.replicasIn(span) {
		switch m, err := replica.ReadRemains(view, d.RangeId); {
		case err == nil:
			answer.Holdings = append(answer.Holdings, &placementpb.HeldReplica{Desc: m.Descriptor, Resolved: m.Resolved, Logged: m.Logged})
		case IsDamage(err):
			answer.Holdings = append(answer.Holdings, &placementpb.HeldReplica{Desc: d})
			answer.CorruptRanges = append(answer.CorruptRanges, d.RangeId)
		case errors.Is(err, replica.ErrNoReplica):
			return &placementpb.RecoveryAnswer{Obstacle: fmt.Sprintf("the replica of range %d is changing", d.RangeId)}, nil
		default:
			return nil, err
		}
	}
	return answer, nil
}

// replicasIn returns the descriptors of the local replicas that have keys of a span, in key order.
func (h *Host) replicasIn(span rangepb.Span) (replicas []*rangepb.RangeDescriptor) {
	for id, held := range h.Readers.Spans() { // in any order: they are sorted below
		if d := h.Readers.Known(id); d != nil && held.Overlaps(span) {
			replicas = append(replicas, d)
		}
	}
	slices.SortFunc(replicas, func(a, b *rangepb.RangeDescriptor) int { return bytes.Compare(a.Start, b.Start) })
	return replicas
}
