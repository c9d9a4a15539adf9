package proxy

import (
	"context"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proxy/guard"
	"github.com/hawser-kv/hawser/proxy/router"
)

// Errors of RangeStream, without etcd's prefix (etcd/RS1).
var (
	errStreamSort    = status.Error(codes.Unimplemented, "RangeStream does not support custom sort orders")
	errStreamFilters = status.Error(codes.Unimplemented, "RangeStream does not support revision filters")
)

// RangeStream reads keys in chunks (etcd/RS1 to etcd/RS6).
func (s *kvServer) RangeStream(r *pb.RangeRequest, client pb.KV_RangeStreamServer) error {
	ctx, req := client.Context(), &mvcc.Request{Range: r}
	if err := mvcc.CheckRequest(req, mvcc.Limits{MaxTxnOps: s.MaxTxnOps}); err != nil {
		return ToGRPC(err)
	}
	if r.SortOrder != pb.RangeRequest_NONE && (r.SortTarget != pb.RangeRequest_KEY || r.SortOrder != pb.RangeRequest_ASCEND) {
		return errStreamSort
	}
	if r.MinModRevision != 0 || r.MaxModRevision != 0 || r.MinCreateRevision != 0 || r.MaxCreateRevision != 0 {
		return errStreamFilters
	}
	c, err := s.Guard.Who(ctx)
	if err != nil {
		return ToGRPC(err)
	}
	send := func(chunk *pb.RangeResponse) error {
		if chunk.Header != nil {
			s.SignHeader(chunk.Header)
		}
		return client.Send(&pb.RangeStreamResponse{RangeResponse: chunk})
	}
	out := KeyCall{s: s, Caller: c, Asked: req, SendChunk: send, Ahead: s.addOns.RangeStream}.Next(ctx)
	if out.Result == nil {
		return ToGRPC(out.Err)
	}
	// A gate has answered, with all keys at once.
	defer out.Share.Release()
	return ToGRPC(send(out.Result.Range))
}

// ExecuteStream sends the chunks of a stream, if the caller may read them. Until the first is sent, it starts over
// when the caller's permissions have changed.
func ExecuteStream(ctx context.Context, k KeyCall) KeyOutcome {
	for space := k.Caller.Space; k.Caller.Space.TranslatesLike(space); {
		if err := k.s.Guard.Authorize(ctx, k.s.Router, &k.Caller, k.Stored, true); err != nil {
			return KeyOutcome{Err: err}
		}
		sent, err := k.sendChunks(ctx)
		if sent || !k.s.Guard.Again(ctx, &k.Caller, err) {
			return KeyOutcome{Err: err}
		}
		if k.Caller, err = k.s.Guard.Who(ctx); err != nil {
			return KeyOutcome{Err: err}
		}
	}
	return KeyOutcome{Err: guard.ErrTenantChanged}
}

// sendChunks is one attempt of ExecuteStream. It reports whether the client may have a chunk.
func (k *KeyCall) sendChunks(ctx context.Context) (sent bool, _ error) {
	s, c, r := k.s, &k.Caller, k.Stored.Range
	if _, err := s.Guard.AboveFloors(ctx, s.Router, c, &mvcc.Request{Range: r}); err != nil {
		return false, err
	}
	if err := s.grants().CheckStreamStart(ctx, c, r); err != nil {
		return false, err
	}
	req := &mvcc.Request{Range: r, Revisions: k.Stored.Revisions, Permit: s.Guard.Permit(c, r.Revision > 0)}
	err := s.Router.RangeStream(ctx, req, s.MaxRequestBytes, func(chunk *pb.RangeResponse) error {
		if !sent && r.Serializable && s.Guard.Outdated(c) {
			return router.ErrStalePermit
		}
		s.sampling(ctx, c).read(r, chunk, sent)
		sent = true
		if err := c.Space.Range(chunk); err != nil {
			return err
		}
		return k.SendChunk(chunk)
	})
	return sent, err
}
