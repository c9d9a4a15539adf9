package proxy

import (
	"context"
	"time"

	"go.uber.org/zap"
	"google.golang.org/grpc/status"

	"github.com/hawser-kv/hawser/proxy/audit"
	"github.com/hawser-kv/hawser/proxy/origin"
)

// ambiguousError is the gRPC error of a request that may have been applied. etcd's text blames a
// failed leader, but a broken connection or a silent node has the same result.
type ambiguousError struct {
	error
	cause error
}

func (e *ambiguousError) Unwrap() error              { return e.error }
func (e *ambiguousError) GRPCStatus() *status.Status { return status.Convert(e.error) }

// ambiguous logs the cause of an ambiguousError, at most once a minute for each method.
func (l *refusalLog) ambiguous(ctx context.Context, method string, cause error) {
	if suppressed, ok := l.lines.AllowCounted(method, time.Now()); ok {
		l.logger.Warn("the outcome of a request is unknown", zap.String("method", method),
			zap.String("remote", audit.KeyText([]byte(origin.Address(ctx)))), zap.Error(cause), zap.Int("suppressed", suppressed))
	}
}
