package admin

import (
	"context"
	"slices"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/proxy/check"
)

// checkService runs the comparisons of replicas that operators ask for.
type checkService struct {
	access         Access
	router         confirmedDirectory
	cluster        checkerSource
	members        memberList
	requestTimeout time.Duration
	draining       <-chan struct{}
}

// checkerSource is the part of Cluster that compares replicas.
type checkerSource interface {
	Checker() *check.Checker
}

// CheckRanges compares the replicas of ranges, and streams the results.
func (s *checkService) CheckRanges(r *adminpb.CheckRangesRequest, stream adminpb.Admin_CheckRangesServer) error {
	ctx, cancel := whileServing(stream.Context(), s.draining, status.Error(codes.Unavailable, "hawser: the server is stopping; repeat the check on another one"))
	defer cancel(nil)
	if err := s.access.CheckRoot(ctx); err != nil {
		return err
	}
	spans, err := s.spansToCheck(ctx, r.RangeIds)
	if err != nil {
		return err
	}
	report := func(result *adminpb.RangeCheck, remaining int) error {
		resp := &adminpb.CheckRangesResponse{Result: result, RemainingRanges: uint64(remaining)}
		if result == nil {
			resp.Nodes = nodeNames(s.members.List())
		}
		return stream.Send(resp)
	}
	background.Run(ctx, func(t *background.Task) { err = s.cluster.Checker().Check(t, spans, report) })
	switch {
	case err == nil:
		return nil
	case ctx.Err() != nil:
		return s.access.Status(context.Cause(ctx))
	}
	return status.Errorf(codes.Unavailable, "hawser: the check has stopped: %v", err)
}

// spansToCheck returns the spans of some ranges, or of all, in key order.
func (s *checkService) spansToCheck(ctx context.Context, ids []uint64) (spans []rangepb.Span, _ error) {
	ctx, cancel := context.WithTimeout(ctx, s.requestTimeout)
	defer cancel()
	if _, err := s.router.Confirm(ctx, placementpb.Unchecked); err != nil {
		return nil, s.access.Status(err)
	}
	dir, err := directoryOf(s.router)
	if err != nil {
		return nil, err
	}
	named := map[uint64]bool{}
	for _, id := range slices.Sorted(slices.Values(ids)) {
		if dir.ByID(id) == nil {
			return nil, unknownRange(id)
		}
		named[id] = true
	}
	for _, d := range dir.All() {
		if len(ids) == 0 || named[d.RangeId] {
			spans = append(spans, d.Span())
		}
	}
	return spans, nil
}
