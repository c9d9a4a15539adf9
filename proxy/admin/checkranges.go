package admin

import (
	"bytes"
	"context"
	"slices"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/proxy/check"
)

// RangeChecker is a Placement that can compare replicas.
type RangeChecker interface{ Checker() *check.Checker }

// checkService compares replicas.
type checkService struct{ *cluster }

// CheckRanges compares the replicas of ranges, and streams the results.
func (s *checkService) CheckRanges(r *adminpb.CheckRangesRequest, stream adminpb.Admin_CheckRangesServer) error {
	ctx, cancel := context.WithCancelCause(stream.Context())
	defer cancel(nil)
	if err := s.access.CheckRoot(ctx); err != nil {
		return err
	}
	checker := s.ext.rangeChecker
	if checker == nil {
		return errNoPlacement
	}
	go func() {
		select {
		case <-s.draining:
			cancel(status.Error(codes.Unavailable, "hawser: the server is stopping; repeat the check on another one"))
		case <-ctx.Done():
		}
	}()
	spans, err := s.spansToCheck(ctx, r.RangeIds)
	if err != nil {
		return err
	}
	err = checker.Checker().Run(ctx, spans, func(result *adminpb.RangeCheck, remaining int) error {
		resp := &adminpb.CheckRangesResponse{Result: result, RemainingRanges: uint64(remaining)}
		if result == nil {
			resp.Nodes = nodeNames(s.nodeList())
		}
		return stream.Send(resp)
	})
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
	dir, err := s.directory()
	if err != nil {
		return nil, err
	}
	for _, id := range slices.Compact(slices.Sorted(slices.Values(ids))) {
		d := dir.ByID(id)
		if d == nil {
			return nil, unknownRange(id)
		}
		spans = append(spans, d.Span())
	}
	if len(ids) == 0 {
		for _, d := range dir.All() {
			spans = append(spans, d.Span())
		}
	}
	slices.SortFunc(spans, func(a, b rangepb.Span) int { return bytes.Compare(a.Start, b.Start) })
	return spans, nil
}
