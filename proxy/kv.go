package proxy

import (
	"context"
	"errors"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/encoding"
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/importmark"
	"github.com/hawser-kv/hawser/proto/wire"
	"github.com/hawser-kv/hawser/proxy/admission"
	"github.com/hawser-kv/hawser/proxy/guard"
	"github.com/hawser-kv/hawser/proxy/router"
	"github.com/hawser-kv/hawser/proxy/spill"
)

// kvServer is etcd's KV service.
type kvServer struct {
	pb.UnsafeKVServer
	service
}

// Range reads keys (etcd/R1 to etcd/R11).
func (s *kvServer) Range(ctx context.Context, r *pb.RangeRequest) (resp *pb.RangeResponse, err error) {
	defer s.Metrics.observeRange(time.Now(), &err)
	if err := mvcc.CheckRequest(&mvcc.Request{Range: r}, mvcc.Limits{MaxTxnOps: s.MaxTxnOps}); err != nil {
		return nil, ToGRPC(err)
	}
	c, err := s.Guard.Who(ctx)
	if err != nil {
		return nil, ToGRPC(err)
	}
	if IsHealthProbe(r) {
		if err := s.awaitCaughtUp(ctx); err != nil {
			return nil, err
		}
	}
	if len(r.RangeEnd) > 0 && !copiesResponses(ctx) {
		ctx = router.WithLargeList(ctx)
	}
	out := KeyCall{s: s, Caller: c, Asked: &mvcc.Request{Range: r}, Ahead: s.addOns.Read}.Next(ctx)
	if out.Err != nil {
		return nil, ToGRPC(out.Err)
	}
	s.FillHeader(out.Result.Range.Header)
	return out.Result.Range, s.attach(ctx, out.Result.Range, out.Share)
}

// run runs a stored request, which has passed mvcc.CheckRequest, if the caller may. It was translated for
// that caller. scanner is its pacer, or nil.
func (s *kvServer) run(ctx context.Context, c guard.Caller, req *mvcc.Request, scanner *admission.Scanner) (*mvcc.Result, *router.Share, error) {
	reads, space := req.IsReadOnly(), c.Space
	for {
		if !c.Space.TranslatesLike(space) {
			return nil, nil, guard.ErrTenantChanged
		}
		if err := s.Guard.Authorize(ctx, s.Router, &c, req, reads); err != nil {
			return nil, nil, err
		}
		var leases []int64
		if view := c.View; view.Enabled() {
			leases = router.NamedLeases(req)
			for _, id := range leases {
				if err := s.Guard.MayLease(ctx, s.Router, &c, id, true); err != nil && c.Space.TranslatesLike(space) {
					return nil, nil, err
				}
			}
			if c.View != view { // it has changed while the keys of leases were read
				continue
			}
		}
		req.Permit = s.Guard.PermitFor(&c, req, leases)
		var res *mvcc.Result
		var share *router.Share
		oldest := s.grants().OldestReadable(ctx, &c, req)
		floored, err := s.Guard.AboveFloors(ctx, s.Router, &c, req)
		if err == nil {
			res, share, err = s.Router.DoShared(ctx, floored, space)
		}
		if err == nil && reads && s.Guard.Outdated(&c) && req.IsSerializable() {
			share.Release()
			err = router.ErrStalePermit
		}
		if err == nil && oldest > 0 && res.Response().GetHeader().GetRevision() < oldest {
			share.Release()
			return nil, nil, guard.ErrGrantAhead
		}
		if !s.Guard.Again(ctx, &c, err) && !s.Guard.MissedLease(&c, err) {
			sampled := s.sampling(ctx, &c)
			sampled.scanned = scannedBy(scanner)
			sampled.request(req, res)
			if !reads && res != nil {
				sampled.heldCompares(s.Router, req.Txn, res.Txn)
			}
			return res, share, err
		}
		if c, err = s.Guard.Who(ctx); err != nil {
			return nil, nil, err
		}
		// The router may still hold the request as it was.
		req = new(*req)
	}
}

// Put writes a key (etcd/P1 to etcd/P5).
func (s *kvServer) Put(ctx context.Context, r *pb.PutRequest) (resp *pb.PutResponse, err error) {
	defer s.Metrics.observe(s.Metrics.requests.put, time.Now(), &err)
	res, share, err := s.write(ctx, &mvcc.Request{Put: r}, r)
	if err != nil {
		return nil, err
	}
	s.Metrics.countPut(r)
	s.FillHeader(res.Put.Header)
	return res.Put, s.attach(ctx, res.Put, share)
}

// DeleteRange deletes keys (etcd/D1, etcd/D2).
func (s *kvServer) DeleteRange(ctx context.Context, r *pb.DeleteRangeRequest) (resp *pb.DeleteRangeResponse, err error) {
	defer s.Metrics.observe(s.Metrics.requests.deleteRange, time.Now(), &err)
	res, share, err := s.write(ctx, &mvcc.Request{DeleteRange: r}, r)
	if err != nil {
		return nil, err
	}
	s.Metrics.deletes.Inc()
	s.FillHeader(res.DeleteRange.Header)
	return res.DeleteRange, s.attach(ctx, res.DeleteRange, share)
}

// Txn runs a transaction (etcd/T1 to etcd/T12).
func (s *kvServer) Txn(ctx context.Context, r *pb.TxnRequest) (resp *pb.TxnResponse, err error) {
	req := &mvcc.Request{Txn: r, Import: importmark.Of(r)}
	duration := s.Metrics.requests.txn
	if req.IsReadOnly() {
		duration = s.Metrics.requests.readonlyTxn
	}
	defer s.Metrics.observe(duration, time.Now(), &err)
	res, share, err := s.write(ctx, req, r)
	if err != nil {
		return nil, err
	}
	if s.Metrics.countOperations(r, res.Txn) > 1 { // etcd counts no other as a transaction.
		s.Metrics.txns.Inc()
	}
	s.FillHeader(res.Txn.Header)
	return res.Txn, s.attach(ctx, res.Txn, share)
}

// tooLarge reports whether etcd's log entry for a request would exceed the limit.
func (s *kvServer) tooLarge(req *mvcc.Request, body proto.Message) bool {
	const maxEntryOverhead = 128
	if req.IsReadOnly() || wire.Size(body)+maxEntryOverhead <= s.MaxRequestBytes {
		return false
	}
	// The id has the size of etcd's, with the low part of the member id on top.
	entry := &pb.InternalRaftRequest{Header: &pb.RequestHeader{ID: s.MemberID<<48 | 1}, Put: req.Put, DeleteRange: req.DeleteRange, Txn: req.Txn}
	return proto.Size(entry) > s.MaxRequestBytes
}

// write checks a request as etcd does and runs it. body is the message that req holds.
func (s *kvServer) write(ctx context.Context, req *mvcc.Request, body proto.Message) (res *mvcc.Result, share *router.Share, err error) {
	if err := mvcc.CheckRequest(req, mvcc.Limits{MaxTxnOps: s.MaxTxnOps}); err != nil {
		return nil, nil, ToGRPC(err)
	}
	c, err := s.Guard.Who(ctx)
	if err != nil {
		return nil, nil, ToGRPC(err)
	}
	// An import adds its prefix and its mark to a put that its source has accepted.
	if s.tooLarge(req, body) && !(req.Import != nil && c.MayImport(req) == nil) {
		return nil, nil, ToGRPC(errRequestTooLarge)
	}
	gates := s.addOns.Write
	if req.IsReadOnly() {
		gates = s.addOns.Read
	}
	out := KeyCall{s: s, Caller: c, Asked: req, Ahead: gates}.Next(ctx)
	return out.Result, out.Share, ToGRPC(out.Err)
}

// attach leaves what a response holds to who encodes it. One that gRPC would not
// send is refused before it is encoded; a write has been applied then, as in etcd.
func (s *kvServer) attach(ctx context.Context, resp proto.Message, share *router.Share) error {
	if !share.Large() {
		return nil
	}
	if size := proto.Size(resp) + spill.Bytes(resp); size > MaxSendBytes {
		share.Release()
		return ToGRPC(&router.ResponseTooLargeError{Bytes: int64(size), Max: MaxSendBytes})
	}
	if share.File() != nil {
		// gRPC would compress the whole message into memory. The error is that of a call without gRPC.
		_ = grpc.SetSendCompressor(ctx, encoding.Identity)
	}
	s.Router.Responses().Attach(resp, share) // first, because Sending may release the share
	share.Sending(ctx)
	return nil
}

// isFailedProposal reports whether a write ended without an answer: what etcd
// counts as a failed proposal.
func isFailedProposal(err error) bool {
	return errors.Is(err, router.ErrTimeout) || errors.Is(err, router.ErrUnknownFate) ||
		errors.Is(err, router.ErrCanceled) || errors.Is(err, router.ErrStopped)
}
