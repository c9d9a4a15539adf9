package admin

import (
	"context"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

const (
	loadSplitPoll = 100 * time.Millisecond
	// loadSplitTimeout ends the wait of a caller without a deadline.
	loadSplitTimeout = time.Minute
)

// splitByLoad has the planner split a range where its load is halved, and waits for that.
func (s *rangeService) splitByLoad(ctx context.Context, id uint64) (*adminpb.SplitRangeResponse, error) {
	if id == 0 {
		return nil, status.Error(codes.InvalidArgument, "hawser: by_load needs a range_id")
	}
	if err := checkRulesVersion(s.version, "a split by load"); err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, loadSplitTimeout)
	defer cancel()
	if _, err := s.router.Confirm(ctx, placementpb.Unchecked); err != nil {
		return nil, s.access.Status(err)
	}
	before := s.router.Directory().ByID(id)
	if before == nil {
		return nil, unknownRange(id)
	}
	for poll := false; ; poll = true {
		progress, err := s.planner.progress(ctx, &placementpb.PlacementRequest{
			Action: placementpb.PlacementRequest_ACTION_SPLIT_BY_LOAD, RangeId: id, Epoch: before.Epoch, Poll: poll,
		})
		if err != nil {
			return nil, err
		}
		// The sequencer's answer may come before the cut that has the split.
		d := s.router.Directory()
		if left := d.ByID(id); left.GetEpoch() != before.Epoch {
			if left == nil || len(left.End) == 0 || !before.Span().Contains(left.End) {
				return nil, status.Errorf(codes.FailedPrecondition, "hawser: range %d was merged meanwhile; try again", id)
			}
			return &adminpb.SplitRangeResponse{Left: left, Right: d.Lookup(left.End)}, nil
		}
		if progress.State == adminpb.JobProgress_STATE_CANCELLED {
			return nil, status.Error(codes.FailedPrecondition, "hawser: the split was cancelled")
		}
		if !background.Sleep(ctx, loadSplitPoll) {
			return nil, status.FromContextError(ctx.Err()).Err()
		}
	}
}
