package proxy

import (
	"context"
	"errors"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.uber.org/zap"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/hawser-kv/hawser/internal/logging"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/proxy/admission"
	"github.com/hawser-kv/hawser/proxy/audit"
	"github.com/hawser-kv/hawser/proxy/auth"
	"github.com/hawser-kv/hawser/proxy/guard"
	"github.com/hawser-kv/hawser/proxy/inspect"
	"github.com/hawser-kv/hawser/proxy/origin"
	"github.com/hawser-kv/hawser/proxy/quota"
	"github.com/hawser-kv/hawser/proxy/router"
	"github.com/hawser-kv/hawser/proxy/spill"
)

// limit is a reason to refuse a valid request. Many share one of etcd's errors, so only the log can
// tell the operator which it was.
type limit struct {
	reason string
	// setting is the flag or command that governs it.
	setting string
}

const (
	responseMemory = "--max-response-bytes, by default a part of --memory-limit-bytes"
	noSetting      = "none"
)

var (
	responseLimit = limit{"the response does not fit in memory", responseMemory}
	messageLimit  = limit{"the response exceeds gRPC's limit of 2 GiB", noSetting}
	requestLimit  = limit{"the request is too large", "--max-request-bytes"}
	rangeLimit    = limit{"the range's leader holds too many requests", "--memory-limit-bytes of the leader, unless its network link is full"}
	diskLimit     = limit{"the store's quota or disk is full", "--quota-backend-bytes"}
	watcherCount  = limit{"the user has too many watchers", "hawser limit set --watchers"}
	userRate      = limit{"the user exceeds a rate limit", "hawser limit set --requests-per-second, --bytes-per-second"}
	writesHeld    = limit{"unanswered writes hold the memory", "--memory-limit-bytes"}
)

// limits are the limits behind our errors. The first row that errors.Is accepts counts.
var limits = []struct {
	cause error
	limit
}{
	{errRequestTooLarge, requestLimit},
	{mvcc.ErrTooManyOps, limit{"the transaction has too many operations", "--max-txn-ops"}},
	{mvcc.ErrTooLarge, limit{"the changes of the write exceed 1 GiB", noSetting}},
	{quota.ErrPrefixFull, limit{"the quota of a prefix is full", "hawser quota set"}},
	{quota.ErrBusy, limit{"the measurement of a nearly full prefix takes too long", "hawser quota set"}},
	{router.ErrNoSpace, diskLimit},
	{errUserRate, userRate},
	{router.ErrTooManyLeases, limit{"the user has too many leases", "hawser limit set --leases"}},
	{router.ErrHeadroomWithheld, limit{"the node is too busy for a list beyond the response budget", "--memory-limit-bytes"}},
	{spill.ErrBusy, limit{"other responses hold the scratch space", responseMemory}},
	{admission.ErrMemoryFull, limit{"waiting requests hold the memory", "--memory-limit-bytes"}},
	{admission.ErrWritesHeld, writesHeld},
	{admission.ErrOverloaded, limit{"the node cannot serve the request in time", noSetting}},
	{auth.ErrTooManyWaiting, limit{"too many password checks are waiting", "--bcrypt-cost"}},
	{router.ErrNoRoom, limit{"other responses hold the memory", responseMemory}},
	{router.ErrWritesHeld, writesHeld},
	{router.ErrManySpans, limit{"too many large deletions are in progress", noSetting}},
}

// limitOf returns the limit that caused one of our errors.
func limitOf(err error) (_ limit, ok bool) {
	for _, row := range limits {
		if errors.Is(err, row.cause) {
			return row.limit, true
		}
	}
	if large, ok := errors.AsType[*router.ResponseTooLargeError](err); ok {
		if large.Max == MaxSendBytes {
			return messageLimit, true
		}
		return responseLimit, true
	}
	re, ok := errors.AsType[*rangepb.Error](err)
	switch {
	case ok && re.Kind == rangepb.Busy:
		return rangeLimit, true
	case ok && re.Kind == rangepb.NoSpace:
		return diskLimit, true
	}
	return limit{"too many requests wait for another node", noSetting}, errors.Is(err, router.ErrTooManyRequests)
}

// refusal is the gRPC error that a client gets, with the limit that caused it.
type refusal struct {
	error
	limit limit
}

func (r *refusal) Unwrap() error              { return r.error }
func (r *refusal) GRPCStatus() *status.Status { return status.Convert(r.error) }

// refusalLog logs one refusal of each kind in a minute, and samples all failed calls.
type refusalLog struct {
	logger  *zap.Logger
	lines   logging.Limiter
	guard   *guard.Guard
	sampler *inspect.Sampler
}

func newRefusalLog(cfg *Config) *refusalLog {
	return &refusalLog{logger: cfg.Logger, lines: logging.Limiter{Interval: time.Minute}, guard: cfg.Guard, sampler: cfg.Inspector.Sampler}
}

// failed samples the error of a call, unless its client has canceled it. It logs the error if a limit caused it, or if
// it leaves the outcome unknown. req may be nil.
func (l *refusalLog) failed(ctx context.Context, method string, req any, err error) {
	if status.Code(err) != codes.Canceled {
		l.sample(ctx, method, req, status.Code(err), reasonOf(err))
	}
	if r, ok := errors.AsType[*refusal](err); ok {
		l.log(ctx, r, method, req)
	} else if a, ok := errors.AsType[*ambiguousError](err); ok {
		l.ambiguous(ctx, method, a.cause)
	}
}

// received logs the error of a message that gRPC refused for its size, before any handler saw it.
func (l *refusalLog) received(ctx context.Context, method string, err error) {
	if status.Code(err) == codes.ResourceExhausted {
		l.failed(ctx, method, nil, &refusal{err, requestLimit})
	}
}

// log writes the line of a refusal, unless there was one of its kind in the last minute.
func (l *refusalLog) log(ctx context.Context, r *refusal, method string, req any) {
	suppressed, ok := l.lines.AllowCounted(r.limit.reason, time.Now())
	if !ok {
		return
	}
	fields := []zap.Field{
		zap.String("reason", r.limit.reason), zap.String("setting", r.limit.setting), zap.String("method", method),
		zap.String("remote", audit.KeyText([]byte(origin.Of(ctx).Remote))), zap.String("error", r.GRPCStatus().Message()), zap.Int("suppressed", suppressed),
	}
	switch r := req.(type) {
	case *pb.RangeRequest:
		fields = append(fields, zap.String("key", audit.KeyText(r.Key)), zap.Int64("limit", r.Limit))
	case *pb.PutRequest:
		fields = append(fields, zap.String("key", audit.KeyText(r.Key)))
	case *pb.DeleteRangeRequest:
		fields = append(fields, zap.String("key", audit.KeyText(r.Key)))
	}
	l.logger.Warn("refused a request", fields...)
}
