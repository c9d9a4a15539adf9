package proxy

import (
	"cmp"
	"context"
	"errors"
	"iter"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/mem"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proxy/router"
	"github.com/hawser-kv/hawser/proxy/spill"
	"github.com/hawser-kv/hawser/proxy/watch"
)

// packedResponse is a WatchResponse that is encoded: its fields but the events, and
// the events. countingCodec hands them over to gRPC without a copy.
type packedResponse struct {
	frame  []byte
	events [][]byte
	// share holds what the events take until gRPC has written them; nil if nothing is
	// counted.
	share *router.Share
	// file, unless nil, has the events instead.
	file      router.ScratchFile
	fileBytes int64
}

func (p *packedResponse) size() int64 {
	size := int64(len(p.frame)) + p.fileBytes
	for _, b := range p.events {
		size += int64(len(b))
	}
	return size
}

func (p *packedResponse) buffers() mem.BufferSlice {
	if p.file != nil {
		return spill.Buffers(p.file, p.fileBytes, p.frame, p.share.Release)
	}
	out := make(mem.BufferSlice, 0, len(p.events)+1)
	out = append(out, mem.SliceBuffer(p.frame))
	for _, b := range p.events {
		out = append(out, mem.SliceBuffer(b))
	}
	if p.share == nil {
		return out
	}
	return spill.Releasing(out, p.share.Release)
}

// sendPacked sends a response with the events of a large revision, which are encoded:
// in one message, or in fragments if the watcher asked for them.
func (s *watchServer) sendPacked(ctx context.Context, r *watch.Response, previous watch.PreviousReader, stream *boundStream) error {
	n := r.NumEvents()
	wr := &pb.WatchResponse{Header: &pb.ResponseHeader{Revision: r.Revision}, WatchId: r.WatchID}
	s.signHeader(wr.Header)
	var err error
	if r.Fragment {
		err = s.sendPackedFragments(ctx, r, previous, wr, stream)
	} else {
		err = s.sendPackedWhole(ctx, r, previous, wr, stream)
	}
	if err == nil {
		s.Metrics.events.Add(float64(n))
	}
	return err
}

// sendPackedWhole sends the events in one message, from memory or else from a scratch file. A caller within the
// process would hold all of a file anyway, and so would the compressor of a stream.
func (s *watchServer) sendPackedWhole(ctx context.Context, r *watch.Response, previous watch.PreviousReader, wr *pb.WatchResponse, stream *boundStream) error {
	frame, err := proto.Marshal(wr)
	if err != nil {
		return err
	}
	p, events := &packedResponse{frame: frame}, r.Encoded(previous)
	if r.ReadsPrevious() {
		err = s.sendHeld(ctx, p, stream, func(share *router.Share) error { return p.collect(events, share.HoldEncoded) })
	} else if err = p.collect(events, func(int64) error { return nil }); err == nil {
		events, err = p.all, s.sendEncoded(ctx, p, stream) // r gives such events only once
	}
	if _, large := errors.AsType[*router.ResponseTooLargeError](err); !large || copiesResponses(ctx) || isCompressed(ctx) {
		return err
	}
	spilled := &packedResponse{frame: frame}
	spillErr := s.sendHeld(ctx, spilled, stream, func(share *router.Share) error { return spilled.spill(ctx, share, events, stream) })
	if errors.Is(spillErr, spill.ErrUnavailable) {
		return err
	}
	return spillErr
}

// collect keeps the events in memory. hold is told of the bytes of each piece; after its error p has no events.
func (p *packedResponse) collect(events iter.Seq2[[]byte, error], hold func(n int64) error) error {
	var pieces [][]byte
	for b, err := range events {
		if err = cmp.Or(err, hold(int64(len(b)))); err != nil {
			return err
		}
		pieces = append(pieces, b)
	}
	err := hold(int64(len(p.frame)))
	if err == nil {
		p.events = pieces
	}
	return err
}

// all yields the events.
func (p *packedResponse) all(yield func([]byte, error) bool) {
	for _, encoded := range p.events {
		if !yield(encoded, nil) {
			return
		}
	}
}

// sendEncoded sends a complete response when there is memory for it.
func (s *watchServer) sendEncoded(ctx context.Context, p *packedResponse, stream grpc.ServerStream) error {
	return s.sendHeld(ctx, p, stream, func(share *router.Share) error { return share.HoldEncoded(p.size()) })
}

// sendHeld sends p once hold, which may be repeated, has got the memory or the file for it.
func (s *watchServer) sendHeld(ctx context.Context, p *packedResponse, stream grpc.ServerStream, hold func(*router.Share) error) error {
	share, err := s.Router.Responses().Make(ctx, hold)
	if err != nil {
		return err
	}
	if share.Large() {
		share.ReleaseAfter(ctx)
		p.share = share
	}
	return stream.SendMsg(p)
}

// sendPackedFragments cuts where sendFragments does. A compaction that overtakes it after the first fragment ends
// the stream, because etcd's client would take a cancellation for the last fragment.
func (s *watchServer) sendPackedFragments(ctx context.Context, r *watch.Response, previous watch.PreviousReader, wr *pb.WatchResponse, stream grpc.ServerStream) error {
	wr.Fragment = true
	more, err := proto.Marshal(wr)
	if err != nil {
		return err
	}
	wr.Fragment = false
	last, err := proto.Marshal(wr)
	if err != nil {
		return err
	}
	piece := &packedResponse{frame: more}
	n, size := 0, len(more)
	begun := false
	for b, err := range r.Encoded(previous) {
		if begun && errors.Is(err, mvcc.ErrCompacted) {
			return mvcc.ErrCompacted
		}
		if err != nil {
			return err
		}
		from := 0 // what of b is in no piece yet begins here
		for at := 0; at < len(b); {
			_, _, event := protowire.ConsumeField(b[at:])
			if event < 0 {
				return protowire.ParseError(event)
			}
			if n > 0 && size+event >= s.fragmentBytes() {
				if at > from {
					piece.events = append(piece.events, b[from:at])
				}
				if err := s.sendEncoded(ctx, piece, stream); err != nil {
					return err
				}
				begun = true
				piece = &packedResponse{frame: more}
				n, size, from = 0, len(more), at
			}
			n++
			size += event
			at += event
		}
		piece.events = append(piece.events, b[from:])
	}
	piece.frame = last
	return s.sendEncoded(ctx, piece, stream)
}
