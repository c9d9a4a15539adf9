package proxy

import (
	"cmp"
	"context"
	"errors"

	"google.golang.org/grpc"
	"google.golang.org/grpc/mem"
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/fields"
	"github.com/hawser-kv/hawser/proxy/admission"
	"github.com/hawser-kv/hawser/proxy/origin"
	"github.com/hawser-kv/hawser/proxy/router"
	"github.com/hawser-kv/hawser/proxy/spill"
	"github.com/hawser-kv/hawser/proxy/watch"
)

// packedResponse is a WatchResponse that is encoded: its fields but the events, and
// the events. countingCodec hands them over to gRPC without a copy.
type packedResponse struct {
	frame  mem.SliceBuffer
	events []mem.SliceBuffer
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
	out = append(out, &p.frame)
	for i := range p.events {
		out = append(out, &p.events[i]) // a pointer takes no allocation
	}
	if p.share == nil {
		return out
	}
	return spill.Releasing(out, p.share.Release)
}

// encoder returns the encoder for a client. It joins only so much of several revisions that one with default limits takes it.
func (s *watchServer) encoder(ctx context.Context, space watch.Space) *watch.Encoder {
	// gRPC's libraries reject a message above 4 MiB.
	c := &watch.Encoder{Space: space, Versions: s.Watches.Versions, LiveBytes: 3 << 20, HistoryBytes: 3 << 20}
	if origin.Network(ctx) == origin.Gateway {
		// Like etcd, the gateway joins no live revisions. Libraries end a line or a WebSocket's message at 32 KiB or more.
		c.LiveBytes, c.HistoryBytes = 0, 16<<10
	}
	return c
}

// sendResponse sends a response as it looks in a space, in as many messages as its client needs.
func (s *watchServer) sendResponse(ctx context.Context, r *watch.Response, space watch.Space, stream *clientStream) error {
	encoder := s.encoder(ctx, space)
	for more := true; more; more = r.HasEvents() {
		m, err := r.Cut(encoder)
		if err != nil {
			return err
		}
		if err := m.Send(func() error { return s.sendMessage(ctx, &m, r.Fragment, stream) }); err != nil {
			return err
		}
	}
	return nil
}

// sendMessage sends one message, whole or in fragments. Events wait for their user's byte limit.
func (s *watchServer) sendMessage(ctx context.Context, m *watch.Message, inFragments bool, stream *clientStream) (err error) {
	if s.SignHeader(m.Frame.Header); m.NumEvents == 0 {
		return stream.Send(m.Frame)
	}
	if stream.rates, err = stream.rates.pace(ctx, s.Limiter, stream.owner.Caller(), (*admission.UserRate).PauseEvents); err != nil {
		return err
	}
	if inFragments {
		err = s.sendFragments(ctx, m, stream)
	} else {
		err = s.sendWhole(ctx, m, stream)
	}
	if err == nil {
		s.Metrics.events.Add(float64(m.NumEvents))
	}
	return err
}

// sendWhole sends the events in one message, from memory or else from a scratch file. A caller within the
// process would hold all of a file anyway, and so would the compressor of a stream.
func (s *watchServer) sendWhole(ctx context.Context, m *watch.Message, stream *clientStream) error {
	frame, err := proto.Marshal(m.Frame)
	if err != nil {
		return err
	}
	p := &packedResponse{frame: frame}
	err = s.sendHeld(ctx, p, stream, func(share *router.Share) error { return p.collect(m, share) })
	if _, large := errors.AsType[*router.ResponseTooLargeError](err); !large || copiesResponses(ctx) || isCompressed(ctx) {
		return err
	}
	spillErr := s.sendHeld(ctx, p, stream, func(share *router.Share) error { return p.spill(ctx, share, m.Events, stream) })
	if errors.Is(spillErr, spill.ErrUnavailable) {
		return err
	}
	return spillErr
}

// collect keeps the events of a message in memory, which it counts in a share. After an error p has no events.
func (p *packedResponse) collect(m *watch.Message, share *router.Share) error {
	pieces := make([]mem.SliceBuffer, 0, min(m.NumEvents, 1024))
	for b, err := range m.Events {
		if err = cmp.Or(err, share.HoldEncoded(int64(len(b)))); err != nil {
			return err
		}
		pieces = append(pieces, b)
	}
	err := share.HoldEncoded(int64(len(p.frame)))
	if err == nil {
		p.events = pieces
	}
	return err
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

// sendFragments sends a message in pieces below the size of a request, each with one event at least (etcd/W14). A
// compaction that overtakes it after the first fragment ends the stream, because etcd's client would take a
// cancellation for the last fragment.
func (s *watchServer) sendFragments(ctx context.Context, m *watch.Message, stream grpc.ServerStream) error {
	last, err := proto.Marshal(m.Frame)
	if err != nil {
		return err
	}
	m.Frame.Fragment = true
	more, err := proto.Marshal(m.Frame)
	if err != nil {
		return err
	}
	piece := &packedResponse{frame: more}
	n, size := 0, len(more)
	begun := false
	for b, err := range m.Events {
		if begun && errors.Is(err, mvcc.ErrCompacted) {
			return mvcc.ErrCompacted
		}
		if err != nil {
			return err
		}
		from := 0 // what of b is in no piece yet begins here
		for at := 0; at < len(b); {
			rest := b[at:]
			fields.NextField(&rest)
			event := len(b) - at - len(rest)
			if n > 0 && size+event >= s.MaxRequestBytes+grpcOverheadBytes {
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
