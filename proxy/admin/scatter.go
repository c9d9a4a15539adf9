package admin

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"slices"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/hawser-kv/hawser/internal/scatter"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/proxy/router"
)

// ScatterRanges splits a prefix unless the request is a poll, and has the planner spread its ranges. It makes only
// the boundaries that are missing, so it can be repeated.
func (s *rangeService) ScatterRanges(ctx context.Context, r *adminpb.ScatterRangesRequest) (*adminpb.JobProgress, error) {
	if err := s.access.CheckRoot(ctx); err != nil {
		return nil, err
	}
	if err := cmp.Or(checkScatter(r), checkRulesVersion(s.version, "a scatter")); err != nil {
		return nil, err
	}
	span := rangepb.PrefixSpan(r.Prefix)
	var err error
	switch {
	case r.Poll:
	case len(r.Boundaries) > 0:
		err = s.pin(ctx, slices.Concat([][]byte{span.Start, span.End}, r.Boundaries)...)
	default:
		err = s.splitEvenly(ctx, span, int(r.Ranges))
	}
	if err != nil {
		return nil, err
	}
	return s.planner.progress(ctx, &placementpb.PlacementRequest{Action: placementpb.PlacementRequest_ACTION_SCATTER, Start: span.Start, End: span.End, Poll: r.Poll})
}

func checkScatter(r *adminpb.ScatterRangesRequest) error {
	switch {
	case r.Ranges > scatter.MaxParts || len(r.Boundaries) >= scatter.MaxParts:
		return status.Errorf(codes.InvalidArgument, "hawser: a scatter makes at most %d ranges", scatter.MaxParts)
	case r.Ranges > 0 && len(r.Boundaries) > 0:
		return status.Error(codes.InvalidArgument, "hawser: give the number of ranges or their boundaries, not both")
	}
	for _, key := range append([][]byte{r.Prefix}, r.Boundaries...) {
		if len(key) > MaxBoundaryBytes {
			return status.Errorf(codes.InvalidArgument, "hawser: %s is too long; a range begins with at most %d bytes", adminpb.KeyText(key), MaxBoundaryBytes)
		}
		if !bytes.HasPrefix(key, r.Prefix) {
			return status.Errorf(codes.InvalidArgument, "hawser: the boundary %s does not have the prefix %s", adminpb.KeyText(key), adminpb.KeyText(r.Prefix))
		}
	}
	return nil
}

// splitEvenly cuts the span of a prefix into so many ranges of equal size, or with 0 into as few as its nodes can share
// equally. It cuts only the ends of a span that has that many already.
func (s *rangeService) splitEvenly(ctx context.Context, span rangepb.Span, asked int) error {
	planner, err := s.planner.read(ctx, false)
	if err != nil {
		return err
	}
	parts := cmp.Or(asked, scatter.Parts(ruleStatuses(planner, nil, false), span.Start))
	halve := func(piece rangepb.Span) ([]byte, error) {
		key, err := s.router.HalfKeyIn(ctx, placementpb.Unchecked, piece)
		if len(key) > MaxBoundaryBytes {
			key = nil
		}
		return key, s.access.Status(err)
	}
	if _, err := s.router.Confirm(ctx, placementpb.Unchecked); err != nil {
		return s.access.Status(err)
	}
	if parts > 1 && len(s.router.Directory().Over(span)) == 1 {
		if half, err := halve(span); half == nil {
			return cmp.Or(err, status.Errorf(codes.FailedPrecondition,
				"hawser: the prefix %s has too few keys to be divided by size; say what its keys will be with --pattern, or give boundaries with --at", adminpb.KeyText(span.Start)))
		}
	}
	if err := s.pin(ctx, span.Start, span.End); err != nil {
		return err
	}
	ranges := s.router.Directory().Over(span)
	var boundaries [][]byte
	// The planner would merge its own boundaries away. Many more than are needed are left to it.
	for _, d := range ranges {
		if d.AutomaticStart && len(ranges) <= 2*parts && span.Contains(d.Start) {
			boundaries = append(boundaries, d.Start)
		}
	}
	if len(ranges) < parts {
		sizes := s.sizes(ctx, ranges)
		for i, n := range scatter.Apportion(sizes, cmp.Or(asked, scatter.EvenTotal(sizes, parts))) {
			found, err := scatter.BySize(ranges[i].Span().Clip(span), n, halve)
			if err != nil {
				return err
			}
			boundaries = append(boundaries, found...)
		}
	}
	return s.pin(ctx, boundaries...)
}

// sizes returns the approximate bytes of some ranges.
func (s *rangeService) sizes(ctx context.Context, ranges []*rangepb.RangeDescriptor) (sizes []int64) {
	for _, info := range s.infos(ctx, ranges) {
		sizes = append(sizes, int64(info.ApproximateBytes))
	}
	return sizes
}

// pin makes each key an operator's boundary, which the planner keeps. An empty key is an end of the keyspace.
func (s *rangeService) pin(ctx context.Context, keys ...[]byte) error {
	for _, key := range keys {
		if len(key) == 0 {
			continue
		}
		if _, _, err := s.split(ctx, key); err != nil && !errors.Is(err, router.ErrBoundaryExists) {
			return s.access.Status(err)
		}
	}
	return nil
}
