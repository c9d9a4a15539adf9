package remote

import (
	"bytes"
	"context"

	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/proto/rangewire"
)

// Versions pins the versions of pieces and streams them. The pin ends with the stream.
func (s *Server) Versions(m *rangepb.VersionsRequest, stream rangepb.Ranges_VersionsServer) error {
	pieces, err := s.eventPieces(&rangepb.EventsRequest{ClusterId: m.GetClusterId(), Pieces: m.GetPieces(), FromRevision: 1, UpTo: m.GetRevision()})
	if err != nil {
		return err
	}
	fail := func(err error) error {
		return stream.Send(&rangepb.VersionsResponse{Failure: rangewire.FailureOf(pieces[0].RangeID, err)})
	}
	if err := s.awaitPieces(stream.Context(), pieces); err != nil {
		return fail(err)
	}
	if err := s.beginReading(stream.Context()); err != nil {
		return err
	}
	defer s.endReading()
	pinned, err := s.cfg.Ranges.PinVersions(m.GetRevision(), m.GetCompacted(), pieces)
	if err != nil {
		return fail(err)
	}
	defer pinned.Close()
	if err := stream.Send(&rangepb.VersionsResponse{DiskBytes: pinned.DiskBytes()}); err != nil {
		return err
	}
	chunk, size := &rangepb.VersionsResponse{}, 0
	err = pinned.Each(func(key, row []byte) error {
		chunk.Rows = append(chunk.Rows, bytes.Clone(key), bytes.Clone(row))
		if size += len(key) + len(row); size < maxChunkBytes/4 {
			return nil
		}
		full := chunk
		chunk, size = &rangepb.VersionsResponse{}, 0
		return stream.Send(full)
	})
	if err != nil {
		return fail(err)
	}
	return stream.Send(chunk)
}

// awaitPieces waits until every piece has resolved its revision here. The caller may have seen that
// on another replica, and under load some of many ranges always lag behind.
func (s *Server) awaitPieces(ctx context.Context, pieces []rangepb.Piece) error {
	resolved := make(chan error, len(pieces))
	for _, p := range pieces {
		s.cfg.Ranges.Await(p.RangeID, p.Epoch, p.Resolve, func(err error) { resolved <- err })
	}
	for range pieces {
		select {
		case err := <-resolved:
			if err != nil {
				return err
			}
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	return nil
}
