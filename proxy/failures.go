package proxy

import (
	"context"
	"errors"
	"path"
	"slices"
	"strings"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/followwire"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proxy/guard"
	"github.com/hawser-kv/hawser/proxy/inspect"
)

// This file tells `hawser top` and the console how many calls fail, whose they are, and why.

// fixedErrors are those of ours whose text is always the same.
var fixedErrors = []error{placementpb.ErrGRPCReadOnly, followwire.ErrFenced, errShortage, guard.ErrLeftTenant, guard.ErrDisconnected, errTenantBehind}

// reasonOf returns the limit behind a gRPC error, or its text if that cannot quote a request, or else its code.
func reasonOf(err error) string {
	if r, ok := errors.AsType[*refusal](err); ok {
		return r.limit.reason
	}
	_, isEtcds := errors.AsType[rpctypes.EtcdError](rpctypes.Error(err))
	if isEtcds || slices.ContainsFunc(fixedErrors, func(fixed error) bool { return errors.Is(err, fixed) }) {
		return status.Convert(err).Message()
	}
	return status.Code(err).String()
}

// isKeyRequest reports whether a request is a read or a write.
func isKeyRequest(req any) bool {
	switch req.(type) {
	case *pb.RangeRequest, *pb.TxnRequest, *pb.PutRequest, *pb.DeleteRangeRequest:
		return true
	}
	return false
}

// countCall counts the latency and the outcome of a unary call, if it is a read or a write.
func countCall(sampler *inspect.Sampler, req any, took time.Duration, err error) {
	if !isKeyRequest(req) {
		return
	}
	_, reads := req.(*pb.RangeRequest)
	if txn, ok := req.(*pb.TxnRequest); ok {
		reads = (&mvcc.Request{Txn: txn}).IsReadOnly()
	}
	sampler.Calls.Count(reads, took, status.Code(err))
}

// countFailure counts a failed call, unless an interceptor does that with its latency. A request that was never decoded is
// nil, and is known only by its method or its path in the gateway.
func countFailure(sampler *inspect.Sampler, method string, req any, code codes.Code) {
	if isKeyRequest(req) || method == pb.KV_RangeStream_FullMethodName {
		return
	}
	switch strings.ToLower(path.Base(method)) {
	case "range":
		sampler.Calls.Count(true, 0, code)
	case "put", "deleterange", "txn":
		sampler.Calls.Count(false, 0, code)
	default:
		sampler.Calls.CountOther(code)
	}
}

// sample counts a failed call, and offers it to the sampler. req may be nil.
func (l *refusalLog) sample(ctx context.Context, method string, req any, code codes.Code, reason string) {
	countFailure(l.sampler, method, req, code)
	ticket, ok := l.sampler.DrawCost(inspect.Failure, inspect.Cost{})
	if !ok {
		return
	}
	c := l.guard.AuditCaller(ctx)
	if login, ok := req.(*pb.AuthenticateRequest); ok {
		if _, exists := l.guard.View().RolesOf(login.Name); exists { // Any other name may be a misplaced password.
			c.User = login.Name
		}
	}
	reason = strings.TrimPrefix(strings.TrimPrefix(reason, "etcdserver: "), "hawser: ")
	l.sampler.Record(ticket, inspect.Operation{Key: inspect.FailureKey(path.Base(method), reason), Address: c.Remote, User: c.User})
}

// sampleWatcher samples a response if it ends a watcher against its client's will. One beyond a limit has been sampled with that limit.
func (l *refusalLog) sampleWatcher(ctx context.Context, r *pb.WatchResponse) {
	reason := r.CancelReason
	if r.CompactRevision != 0 {
		reason = rpctypes.ErrCompacted.Error()
	} else if _, message, isStatus := strings.Cut(reason, " desc = "); isStatus {
		reason = message
	}
	if reason != "" && reason != rpctypes.ErrTooManyRequests.Error() {
		l.sample(ctx, pb.Watch_Watch_FullMethodName, nil, codeOfReason(reason), reason)
	}
}

// codeOfReason returns the code of the error of etcd's that has this text, or else Unknown.
func codeOfReason(reason string) codes.Code {
	if known, ok := errors.AsType[rpctypes.EtcdError](rpctypes.Error(errors.New(reason))); ok {
		return known.Code()
	}
	return codes.Unknown
}
