package proxy

import (
	"context"
	"errors"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/encoding"
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/internal/codec/kvcodec"
	"github.com/hawser-kv/hawser/internal/extension"
	"github.com/hawser-kv/hawser/internal/storage/gc"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proxy/admission"
	"github.com/hawser-kv/hawser/proxy/internal/spill"
	"github.com/hawser-kv/hawser/proxy/router"
	"github.com/hawser-kv/hawser/proxy/standby"
	"github.com/hawser-kv/hawser/proxy/tenant"
	"github.com/hawser-kv/hawser/proxy/traffic"
	"github.com/hawser-kv/hawser/proxy/userlimit"
)

// kvServer is etcd's KV service.
type kvServer struct {
	pb.UnsafeKVServer
	router  *router.Router
	gate    gate
	guard   *Guard
	hdr     *header
	storage Storage
	forward forwarder
	// warnings refuse puts.
	warnings *warnings
	metrics  *Metrics
	tenants  *tenantMetrics
	refusals *refusalLog
	limiter  *userlimit.Limiter
	// sampler may be nil.
	sampler *traffic.Sampler
	// readiness may be nil.
	readiness Readiness
	// policy and historyQuotas may be nil.
	policy        Policy
	historyQuotas extension.HistoryQuotas

	limits          mvcc.Limits
	maxRequestBytes int
	// logID is a request id of the size that etcd would put into its log
	// entries: the low half of the member id on top.
	logID uint64
	// awaitFloors is Config.AwaitFloors.
	awaitFloors func(context.Context, gc.Thresholds) error
}

// Range reads keys (etcd/R1 to etcd/R11).
func (s *kvServer) Range(ctx context.Context, r *pb.RangeRequest) (resp *pb.RangeResponse, err error) {
	defer s.metrics.observeRange(time.Now(), &err)
	if err := mvcc.CheckRequest(&mvcc.Request{Range: r}, s.limits); err != nil {
		return nil, toGRPC(err)
	}
	c, err := s.guard.who(ctx)
	if err != nil {
		return nil, toGRPC(err)
	}
	if isHealthProbe(r) {
		if err := s.awaitCaughtUp(ctx); err != nil {
			return nil, err
		}
	}
	req := &mvcc.Request{Range: r}
	began, err := s.forward.beforeRead(ctx, s.gate, c.principal(), req)
	if err != nil {
		return nil, toGRPC(err)
	}
	if len(r.RangeEnd) > 0 && !copiesResponses(ctx) {
		ctx = router.WithLargeList(ctx)
	}
	res, share, err := s.read(ctx, c, req)
	if err == nil {
		if err = s.forward.afterRead(ctx, began, req, res.Range.Header); err != nil {
			share.Release()
		}
	}
	if err != nil {
		return nil, toGRPC(err)
	}
	s.hdr.fill(res.Range.Header)
	return res.Range, s.attach(ctx, res.Range, share)
}

// outdated asks S whether there is a newer state of authentication than that on which the
// caller was refused, and waits for it: what was granted, and acknowledged, holds on all nodes.
func (s *kvServer) outdated(ctx context.Context, c *caller) bool {
	_, err := s.router.Confirm(ctx, c.view.Permit())
	return s.guard.again(ctx, c, err)
}

// run runs a stored request, which has passed mvcc.CheckRequest, if the caller may. space is the
// one for which it was translated. scanner is its pacer, or nil.
func (s *kvServer) run(ctx context.Context, c caller, space tenant.Space, req *mvcc.Request, scanner *admission.Scanner) (*mvcc.Result, *router.Share, error) {
	reads := req.IsReadOnly()
	for {
		if !sameSpace(c.space, space) {
			return nil, nil, errTenantChanged
		}
		if err := s.guard.allow(&c, req, reads); err != nil {
			if req.IsSerializable() || !s.outdated(ctx, &c) {
				return nil, nil, err
			}
			if c, err = s.guard.who(ctx); err != nil {
				return nil, nil, err
			}
			continue
		}
		var leases []int64
		if view := c.view; view.Enabled() {
			leases = router.NamedLeases(req)
			for _, id := range leases {
				if err := s.guard.mayLease(ctx, s.router.Leasing(), &c, id, true); err != nil && sameSpace(c.space, space) {
					return nil, nil, err
				}
			}
			if c.view != view { // it has changed while the keys of leases were read
				continue
			}
		}
		req.Permit = s.guard.permitFor(&c, req, leases)
		var res *mvcc.Result
		var share *router.Share
		oldest := s.oldestReadable(ctx, &c, req)
		floored, err := s.aboveFloors(ctx, &c, req)
		if err == nil {
			res, share, err = s.router.DoSpilling(ctx, floored, space)
		}
		if err == nil && reads && s.guard.outdated(&c) && req.IsSerializable() {
			share.Release()
			err = router.ErrStalePermit
		}
		if err == nil && oldest > 0 && res.Response().GetHeader().GetRevision() < oldest {
			share.Release()
			return nil, nil, errGrantAhead
		}
		if !s.guard.again(ctx, &c, err) && !s.guard.missedLease(&c, err) {
			sampled := s.sampling(ctx, &c)
			sampled.scanned = scannedBy(scanner)
			sampled.request(req, res)
			if !reads && res != nil {
				sampled.heldCompares(s.router, req.Txn, res.Txn)
			}
			return res, share, err
		}
		if c, err = s.guard.who(ctx); err != nil {
			return nil, nil, err
		}
		// The router may still hold the request as it was.
		again := *req
		req = &again
	}
}

// Put writes a key (etcd/P1 to etcd/P5).
func (s *kvServer) Put(ctx context.Context, r *pb.PutRequest) (resp *pb.PutResponse, err error) {
	defer s.metrics.observe(s.metrics.requests.put, time.Now(), &err)
	res, share, err := s.write(ctx, &mvcc.Request{Put: r}, r)
	if err != nil {
		return nil, err
	}
	s.metrics.puts.Inc()
	s.metrics.putBytes.Add(float64(len(r.Key) + len(r.Value)))
	s.hdr.fill(res.Put.Header)
	return res.Put, s.attach(ctx, res.Put, share)
}

// DeleteRange deletes keys (etcd/D1, etcd/D2).
func (s *kvServer) DeleteRange(ctx context.Context, r *pb.DeleteRangeRequest) (resp *pb.DeleteRangeResponse, err error) {
	defer s.metrics.observe(s.metrics.requests.deleteRange, time.Now(), &err)
	res, share, err := s.write(ctx, &mvcc.Request{DeleteRange: r}, r)
	if err != nil {
		return nil, err
	}
	s.metrics.deletes.Inc()
	s.hdr.fill(res.DeleteRange.Header)
	return res.DeleteRange, s.attach(ctx, res.DeleteRange, share)
}

// Txn runs a transaction (etcd/T1 to etcd/T12).
func (s *kvServer) Txn(ctx context.Context, r *pb.TxnRequest) (resp *pb.TxnResponse, err error) {
	req := &mvcc.Request{Txn: r}
	duration := s.metrics.requests.txn
	if req.IsReadOnly() {
		duration = s.metrics.requests.readonlyTxn
	}
	defer s.metrics.observe(duration, time.Now(), &err)
	res, share, err := s.write(ctx, req, r)
	if err != nil {
		return nil, err
	}
	s.metrics.countTxn(r, res.Txn)
	s.hdr.fill(res.Txn.Header)
	return res.Txn, s.attach(ctx, res.Txn, share)
}

// tooLarge reports whether etcd's log entry for a request would exceed the limit.
func (s *kvServer) tooLarge(req *mvcc.Request, body proto.Message) bool {
	const maxEntryOverhead = 128
	if req.IsReadOnly() || kvcodec.Size(body)+maxEntryOverhead <= s.maxRequestBytes {
		return false
	}
	entry := &pb.InternalRaftRequest{Header: &pb.RequestHeader{ID: s.logID}, Put: req.Put, DeleteRange: req.DeleteRange, Txn: req.Txn}
	return proto.Size(entry) > s.maxRequestBytes
}

// write checks a request as etcd does and runs it. body is the message that req holds.
func (s *kvServer) write(ctx context.Context, req *mvcc.Request, body proto.Message) (res *mvcc.Result, share *router.Share, err error) {
	if err := mvcc.CheckRequest(req, s.limits); err != nil {
		return nil, nil, toGRPC(err)
	}
	c, err := s.guard.who(ctx)
	if err != nil {
		return nil, nil, toGRPC(err)
	}
	// An import adds its prefix and its mark to a put that its source has accepted.
	if s.tooLarge(req, body) && !(isImport(req.Txn) && c.mayImport(req.Txn) == nil) {
		return nil, nil, toGRPC(errRequestTooLarge)
	}
	if req.IsReadOnly() {
		var began standby.Mark
		if began, err = s.forward.beforeRead(ctx, s.gate, c.principal(), req); err == nil {
			res, share, err = s.read(ctx, c, req)
		}
		if err == nil {
			if err = s.forward.afterRead(ctx, began, req, res.Txn.Header); err != nil {
				share.Release()
			}
		}
		return res, share, toGRPC(err)
	}
	out := keyCall{s: s, caller: c, asked: req, gates: writeGates}.next(ctx)
	return out.res, out.share, toGRPC(out.err)
}

// read passes a request that changes nothing through its gates.
func (s *kvServer) read(ctx context.Context, c caller, req *mvcc.Request) (*mvcc.Result, *router.Share, error) {
	out := keyCall{s: s, caller: c, asked: req, gates: readGates}.next(ctx)
	return out.res, out.share, out.err
}

// attach leaves what a response holds to who encodes it. One that gRPC would not
// send is refused before it is encoded; a write has been applied then, as in etcd.
func (s *kvServer) attach(ctx context.Context, resp proto.Message, share *router.Share) error {
	if !share.Large() {
		return nil
	}
	if size := proto.Size(resp) + spill.Bytes(resp); size > maxSendBytes {
		share.Release()
		return toGRPC(&router.ResponseTooLargeError{Bytes: int64(size), Max: maxSendBytes})
	}
	if share.File() != nil {
		// gRPC would compress the whole message into memory. The error is that of a call without gRPC.
		_ = grpc.SetSendCompressor(ctx, encoding.Identity)
	}
	s.router.Responses().Attach(resp, share) // first, because Sending may release the share
	share.Sending(ctx)
	return nil
}

// isFailedProposal reports whether a write ended without an answer: what etcd
// counts as a failed proposal.
func isFailedProposal(err error) bool {
	return errors.Is(err, router.ErrTimeout) || errors.Is(err, router.ErrUnknownFate) ||
		errors.Is(err, router.ErrCanceled) || errors.Is(err, router.ErrStopped)
}
