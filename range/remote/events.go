package remote

import (
	"context"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/proto/rangewire"
)

// maxWalkedRows of the revision index for one answer.
const maxWalkedRows = 64 << 10

// Events reads events of spans from the history.
func (s *Server) Events(ctx context.Context, m *rangepb.EventsRequest) (*rangepb.EventsResponse, error) {
	pieces, err := s.eventPieces(m)
	if err != nil {
		return nil, err
	}
	if err := s.beginReading(ctx); err != nil {
		return nil, err
	}
	defer s.endReading()
	limit := mvcc.EventsLimit{Bytes: atMost(maxChunkBytes, m.GetMaxBytes()), Rows: maxWalkedRows, Previous: m.GetPrevious()}
	from := mvcc.Place{Revision: m.GetFromRevision(), Sub: m.GetFromSub()}
	part, err := s.cfg.Ranges.Events(pieces, from, m.GetUpTo(), limit, ctx.Err)
	switch {
	case err != nil && ctx.Err() != nil:
		return nil, status.FromContextError(ctx.Err()).Err()
	case err != nil:
		return &rangepb.EventsResponse{Failure: rangewire.FailureOf(pieces[0].RangeID, err)}, nil
	}
	out := &rangepb.EventsResponse{NextRevision: part.Next.Revision, NextSub: part.Next.Sub}
	out.Events = encodeEvents(part.Events, part.Bytes)
	if len(part.Pending) > 0 {
		out.Pending = rangewire.PendingOf(part.Pending)
	}
	return out, nil
}

func (s *Server) eventPieces(m *rangepb.EventsRequest) ([]rangepb.Piece, error) {
	refs := m.GetPieces()
	if len(refs) == 0 || len(refs) > rangewire.MaxEventPieces || m.GetFromRevision() <= 0 || m.GetUpTo() < 0 {
		return nil, status.Errorf(codes.InvalidArgument, "events of %d pieces from revision %d to %d", len(refs), m.GetFromRevision(), m.GetUpTo())
	}
	pieces := make([]rangepb.Piece, len(refs))
	for i, ref := range refs {
		var err error
		if pieces[i], err = s.piece(m.GetClusterId(), ref); err != nil {
			return nil, err
		}
		if i > 0 && !before(pieces[i-1].Span(), pieces[i].Span()) {
			return nil, status.Error(codes.InvalidArgument, "events of pieces that are not apart, or not in key order")
		}
	}
	return pieces, nil
}

// before reports whether a span ends at or before the start of the next.
func before(a, b rangepb.Span) bool { return len(a.End) > 0 && string(a.End) <= string(b.Start) }
