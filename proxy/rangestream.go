package proxy

import (
	"context"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proxy/router"
	"github.com/hawser-kv/hawser/proxy/standby"
)

// Errors of RangeStream, without etcd's prefix (etcd/RS1).
var (
	errStreamSort    = status.Error(codes.Unimplemented, "RangeStream does not support custom sort orders")
	errStreamFilters = status.Error(codes.Unimplemented, "RangeStream does not support revision filters")
)

// streamCall is the part of a keyCall that only a RangeStream has.
type streamCall struct {
	client pb.KV_RangeStreamServer
	// began is the follower's mark of the start of the read.
	began standby.Mark
}

// RangeStream reads keys in chunks (etcd/RS1 to etcd/RS6).
func (s *kvServer) RangeStream(r *pb.RangeRequest, client pb.KV_RangeStreamServer) error {
	ctx, req := client.Context(), &mvcc.Request{Range: r}
	if err := mvcc.CheckRequest(req, mvcc.Limits{MaxTxnOps: s.MaxTxnOps}); err != nil {
		return toGRPC(err)
	}
	if r.SortOrder != pb.RangeRequest_NONE && (r.SortTarget != pb.RangeRequest_KEY || r.SortOrder != pb.RangeRequest_ASCEND) {
		return errStreamSort
	}
	if r.MinModRevision != 0 || r.MaxModRevision != 0 || r.MinCreateRevision != 0 || r.MaxCreateRevision != 0 {
		return errStreamFilters
	}
	c, err := s.Guard.who(ctx)
	if err != nil {
		return toGRPC(err)
	}
	began, err := s.forward.beforeRead(ctx, c.principal(), req)
	if err != nil {
		return toGRPC(err)
	}
	out := keyCall{s: s, caller: c, asked: req, stream: &streamCall{client: client, began: began}, gates: streamGates}.next(ctx)
	if out.res == nil {
		return toGRPC(out.err)
	}
	// The source of a move has answered. It may not know RangeStream, so there is one chunk.
	defer out.share.Release()
	s.signHeader(out.res.Range.Header)
	return toGRPC(client.Send(&pb.RangeStreamResponse{RangeResponse: out.res.Range}))
}

// executeStream sends the chunks of a stream, if the caller may read them. Until the first is sent, it starts over
// when the caller's permissions have changed.
func executeStream(ctx context.Context, k keyCall) keyOutcome {
	r := k.stored.Range
	if err := k.s.streamAfterCreation(k.space, r); err != nil {
		return keyOutcome{err: err}
	}
	for {
		if err := k.s.authorize(ctx, &k.caller, k.space, k.stored, true); err != nil {
			return keyOutcome{err: err}
		}
		sent, err := k.sendChunks(ctx)
		if sent || !k.s.Guard.again(ctx, &k.caller, err) {
			return keyOutcome{err: err}
		}
		if k.caller, err = k.s.Guard.who(ctx); err != nil {
			return keyOutcome{err: err}
		}
	}
}

// sendChunks is one attempt of executeStream. It reports whether the client may have a chunk.
func (k *keyCall) sendChunks(ctx context.Context) (sent bool, _ error) {
	s, c, r := k.s, &k.caller, k.stored.Range
	if _, err := s.aboveFloors(ctx, c, &mvcc.Request{Range: r}); err != nil {
		return false, err
	}
	if err := s.checkStreamStart(ctx, c, r); err != nil {
		return false, err
	}
	req := &mvcc.Request{Range: r, Revisions: k.stored.Revisions, Permit: s.Guard.permit(c, r.Revision > 0)}
	err := s.Router.RangeStream(ctx, req, s.MaxRequestBytes, func(chunk *pb.RangeResponse) error {
		if !sent && r.Serializable && s.Guard.outdated(c) {
			return router.ErrStalePermit
		}
		if err := s.forward.afterRead(ctx, k.stream.began, k.asked, chunk.Header); err != nil {
			return err
		}
		s.sampling(ctx, c).read(r, chunk, sent)
		sent = true
		if err := c.space.Range(chunk); err != nil {
			return err
		}
		if chunk.Header != nil {
			s.signHeader(chunk.Header)
		}
		return k.stream.client.Send(&pb.RangeStreamResponse{RangeResponse: chunk})
	})
	return sent, err
}
