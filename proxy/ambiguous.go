package proxy

import (
	"context"
	"errors"
	"time"

	"go.uber.org/zap"
	"google.golang.org/grpc/status"

	"github.com/hawser-kv/hawser/loglimit"
	"github.com/hawser-kv/hawser/proxy/audit"
)

// ambiguousError is the gRPC error of a request that may have been applied. etcd's text blames a
// failed leader, but a broken connection or a silent node has the same result.
type ambiguousError struct {
	error
	cause error
}

func (e *ambiguousError) Unwrap() error              { return e.error }
func (e *ambiguousError) GRPCStatus() *status.Status { return status.Convert(e.error) }

// ambiguityLog logs the cause of an ambiguousError, at most once a minute for each method.
type ambiguityLog struct {
	logger *zap.Logger
	lines  loglimit.Limiter
}

func newAmbiguityLog(logger *zap.Logger) *ambiguityLog {
	return &ambiguityLog{logger: logger, lines: loglimit.Limiter{Interval: time.Minute}}
}

// failed logs the error of a call if it is ambiguous.
func (l *ambiguityLog) failed(ctx context.Context, method string, err error) {
	ambiguous, ok := errors.AsType[*ambiguousError](err)
	if !ok {
		return
	}
	suppressed, ok := l.lines.AllowCounted(method, time.Now())
	if !ok {
		return
	}
	remote := audit.KeyText([]byte(clientAddress(ctx)))
	l.logger.Warn("the outcome of a request is unknown",
		zap.String("method", method), zap.String("remote", remote), zap.Error(ambiguous.cause), zap.Int("suppressed", suppressed))
}
