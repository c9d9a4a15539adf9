package router

import (
	"bytes"
	"cmp"
	"context"
	"io"
	"math"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/internal/invariants"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/proxy/spill"
)

const (
	// firstChunkKeys is the number of keys in the first chunk of a stream (etcd/RS3).
	firstChunkKeys = 10
	// segmentRanges bounds how many ranges one query of a stream names: a chunk
	// seldom needs more, and a keyspace of 10,000 ranges is not asked about for
	// each chunk.
	segmentRanges = 64
)

// RangeStream reads in chunks (etcd/RS1 to etcd/RS5): each of about chunkBytes, the
// number of keys doubling or halving towards it, and never more than twice it
// but for one key. All chunks are read at one revision; header, more and count
// come with the last. What is asked has neither an order other than that of the keys
// nor filters. A sort target without an order sorts, as in Range: then all is read
// before the first chunk is sent. An error of send ends the stream and is returned.
func (r *Router) RangeStream(ctx context.Context, whole *mvcc.Request, chunkBytes int, send func(*pb.RangeResponse) error) error {
	req, permit := whole.Range, whole.Permit
	if req.GetCountOnly() || req.GetSortTarget() != pb.RangeRequest_KEY {
		res, share, err := r.DoShared(ctx, whole, storedRows{})
		if err != nil {
			return err
		}
		defer share.Release()
		share.pause()
		file := share.File()
		share.Sending(ctx)
		return sendWhole(res.Range, file, chunkBytes, send)
	}
	s := r.newStream(ctx, permit, req, chunkBytes)
	keys := int64(firstChunkKeys)
	newShare := func() *Share {
		share := r.cfg.Responses.newShare()
		share.call, share.pacer = ctx, pacerFrom(ctx)
		return share
	}
	share := newShare()
	defer func() { share.Release() }()
	for {
		s.reserved = share
		chunk, err := s.read(ctx, min(keys, s.left))
		if err != nil {
			return err
		}
		s.count += int64(len(chunk.kvs))
		s.left -= int64(len(chunk.kvs))
		resp := &pb.RangeResponse{Kvs: chunk.kvs}
		last := !chunk.more || s.left == 0
		if last {
			resp.Header = &pb.ResponseHeader{Revision: s.header}
			resp.More = chunk.more
			resp.Count = s.count
			if chunk.more {
				share.pause()
				rest, err := s.countRest(ctx, proto.Size(resp))
				if err != nil {
					return err
				}
				resp.Count += rest
			}
		}
		if invariants.Enabled {
			s.plain.verifyChunk(req, resp, last)
		}
		size := proto.Size(resp)
		share.pause()
		if err := r.awaitRoom(ctx, share, size); err != nil {
			return err
		}
		sent := share
		share = newShare()
		if err := sent.Send(ctx, resp, func() error { return send(resp) }); err != nil || last {
			return err
		}
		// A stream that waited with its next chunk in hand would hold memory that nothing counts.
		if err := r.awaitRoom(ctx, share, max(size, min(2*size, chunkBytes))); err != nil {
			return err
		}
		switch {
		case size < chunkBytes/2:
			keys *= 2
		case size > chunkBytes*2:
			keys = max(keys/2, 1)
		}
	}
}

// sendWhole sends an answer in chunks of about chunkBytes. file has its spilled rows, if any.
func sendWhole(resp *pb.RangeResponse, file io.ReaderAt, chunkBytes int, send func(*pb.RangeResponse) error) error {
	var chunk []*mvccpb.KeyValue
	size := 0
	for kv, err := range spill.Rows(file, resp.Kvs...) {
		if err != nil {
			return err
		}
		if len(chunk) > 0 && size >= chunkBytes {
			if err := send(&pb.RangeResponse{Kvs: chunk}); err != nil {
				return err
			}
			chunk = nil
			size = 0
		}
		chunk = append(chunk, kv)
		size += proto.Size(kv)
	}
	resp.Kvs = chunk
	return send(resp)
}

// awaitRoom waits until a share holds a chunk of that size: what slow clients have not
// taken yet counts.
func (r *Router) awaitRoom(ctx context.Context, share *Share, size int) error {
	waiting, cancel := background.WithTimeout(ctx, r.cfg.RequestTimeout/2)
	defer cancel()
	err := share.try(waiting, func() error { return share.HoldEncoded(2 * int64(size)) })
	if err != nil && waiting.Err() != nil {
		return cmp.Or(context.Cause(ctx), errWaitedForRoom)
	}
	return err
}

// empty reports whether the interval of the request holds no key.
func empty(req *pb.RangeRequest) bool {
	end := req.GetRangeEnd()
	if len(end) == 0 || len(end) == 1 && end[0] == 0 {
		return false
	}
	return bytes.Compare(req.GetKey(), end) >= 0
}

// stream is where a RangeStream stands.
type stream struct {
	r   *Router
	req *pb.RangeRequest
	// permit of the first chunk, and Unchecked for the others: they show what was
	// there when the first was allowed (etcd/RS6).
	permit uint64
	// [next, end) is still to be read; end nil: to the end of the keyspace.
	next, end []byte
	// rev is the revision of all chunks, 0 until the first is read; header is R
	// of the first.
	rev, header int64
	chunkBytes  int
	// left is how many keys may still be sent, count how many were.
	left, count int64
	// reserved holds the memory of the next chunk, and paces its reading. A replay, which holds its own, leaves it nil.
	reserved *Share
	// plain is kept only in the invariants build.
	plain plainStream
}

// newStream returns a stream that stands before the first key of a request.
func (r *Router) newStream(ctx context.Context, permit uint64, req *pb.RangeRequest, chunkBytes int) *stream {
	span := (&mvcc.Request{Range: req}).Spans()[0]
	s := &stream{
		r: r, req: req, permit: permit, next: span.Start, end: span.End,
		rev: max(req.GetRevision(), 0), chunkBytes: chunkBytes,
		left: req.GetLimit(),
	}
	if empty(req) {
		s.end = span.Start
	}
	if s.left <= 0 {
		s.left = math.MaxInt64
	}
	return s
}

// readAt is Router.readAt for a part of the stream, which holds so many bytes of rows. A stream that
// has begun cannot start over, so it waits for an unavailable range here, without its memory and turn.
func (s *stream) readAt(ctx context.Context, holds int, plan readPlan) error {
	began := s.r.cfg.Now()
	first := s.header == 0
	for plan.gated = true; ; {
		err := s.r.readAt(ctx, plan)
		e := outageOf(err)
		if e == nil || first && isGated(ctx) {
			return err
		}
		s.reserved.pause()
		s.reserved.empty()
		e.bytes += int64(holds)
		if err := s.r.awaitRecovery(ctx, false, e, began); err != nil {
			return err
		}
	}
}

type chunk struct {
	kvs []*mvccpb.KeyValue
	// more: there is a key after the last one.
	more bool
}

// read returns the next chunk of at most keys keys and moves on.
func (s *stream) read(ctx context.Context, keys int64) (chunk, error) {
	var c chunk
	size := 0
	for {
		segment := mvcc.Access{Start: s.next, End: s.segmentEnd()}
		kvs, had, first := c.kvs, size, s.header == 0
		err := s.readAt(ctx, had, readPlan{
			spans: []mvcc.Access{segment}, rev: s.rev, permit: s.permit, serializable: s.req.GetSerializable(),
			eval: func(p Point, v mvcc.OpenView, _ []rangepb.Piece) error {
				if first {
					s.header = p.Revision
				}
				s.rev = p.At
				c = chunk{kvs: kvs}
				size = had
				// One more key than the chunk takes tells whether there are more.
				opt := mvcc.ScanOptions{KeysOnly: s.req.GetKeysOnly(), Limit: keys - int64(len(kvs)) + 1, Pacer: s.reserved.Pacer()}
				return forgotten(v.Scan(segment.Start, segment.End, opt,
					func(kv *mvccpb.KeyValue) (bool, error) {
						full := int64(len(c.kvs)) == keys || size >= 2*s.chunkBytes
						if full && len(c.kvs) > 0 {
							c.more = true
							return false, nil
						}
						c.kvs = append(c.kvs, kv)
						size += proto.Size(kv)
						if opt.Pacer != nil {
							return true, opt.Pacer.Scanned(kv)
						}
						return true, nil
					}))
			},
		})
		if err != nil {
			return chunk{}, err
		}
		if invariants.Enabled {
			s.plain.verifyRead(s.req, keysOf(segment), s.rev, c.kvs[len(kvs):], c.more)
		}
		s.permit = placementpb.Unchecked // the revision is pinned
		switch {
		case c.more:
			s.next = append(bytes.Clone(c.kvs[len(c.kvs)-1].Key), 0)
			return c, nil
		case segment.End == nil || s.end != nil && bytes.Compare(segment.End, s.end) >= 0:
			return c, nil
		}
		s.next = segment.End
	}
}

// segmentEnd returns where the ranges of the next query end.
func (s *stream) segmentEnd() []byte {
	if dir, n := s.r.dir.Load(), 0; dir != nil {
		for _, part := range dir.over(rangepb.Span{Start: s.next, End: s.end}) {
			if n++; n == segmentRanges {
				return part.End
			}
		}
	}
	return s.end
}

// countRest counts what the limit cut off. The caller holds so many bytes of rows.
func (s *stream) countRest(ctx context.Context, holds int) (int64, error) {
	var n int64
	err := s.readAt(ctx, holds, readPlan{
		spans: []mvcc.Access{{Start: s.next, End: s.end}}, rev: s.rev, permit: s.permit, serializable: s.req.GetSerializable(),
		eval: func(_ Point, v mvcc.OpenView, _ []rangepb.Piece) (err error) {
			n, err = v.Count(s.next, s.end)
			return forgotten(err)
		},
	})
	return n, err
}
