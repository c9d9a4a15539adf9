package proxy

import (
	"context"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	sdk "go.opentelemetry.io/otel/sdk/trace"
	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/internal/logging"
)

// exporter reports failed exports in the node's log and metrics. OpenTelemetry would print each
// on stderr, through a handler that the whole process shares.
type exporter struct {
	sdk.SpanExporter
	logger   *zap.Logger
	warnings logging.Limiter
	failed   prometheus.Counter
	// abandoned ends all exports.
	abandoned context.Context
	abandon   context.CancelFunc
}

func newExporter(to sdk.SpanExporter, m *Metrics, logger *zap.Logger) *exporter {
	e := &exporter{SpanExporter: to, logger: logger, warnings: logging.Limiter{Interval: time.Minute}}
	e.failed = m.counter("hawser_tracing_failed_spans_total", "Spans whose export to the collector failed.")
	e.abandoned, e.abandon = context.WithCancel(context.Background())
	return e
}

func (e *exporter) ExportSpans(ctx context.Context, spans []sdk.ReadOnlySpan) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(e.abandoned, cancel)()
	if err := e.SpanExporter.ExportSpans(ctx, spans); err != nil {
		e.failed.Add(float64(len(spans)))
		if e.abandoned.Err() == nil && e.warnings.Allow("", time.Now()) {
			e.logger.Warn("failed to export trace spans", zap.Error(err))
		}
	}
	return nil
}
