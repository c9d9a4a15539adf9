package proxy

import (
	"context"
	"fmt"
	"strconv"
	"time"

	"go.opentelemetry.io/contrib/instrumentation/google.golang.org/grpc/otelgrpc"
	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/exporters/otlp/otlptrace/otlptracegrpc"
	"go.opentelemetry.io/otel/metric/noop"
	"go.opentelemetry.io/otel/propagation"
	"go.opentelemetry.io/otel/sdk/resource"
	sdk "go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/trace"
	"google.golang.org/grpc"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/internal/stages"
)

// The code in tracing*.go exports OpenTelemetry spans over OTLP/gRPC: one for each call, as etcd does,
// and a child for each of its stages. The node that took the call exports them all, from the
// call's stage record. No call waits for the collector, and no span holds a key or a value.

// TracingConfig holds the values of etcd's tracing flags.
type TracingConfig struct {
	// Address is that of the collector. Empty: there is no tracing.
	Address     string
	ServiceName string
	// InstanceID may be empty.
	InstanceID string
	// SamplesPerMillion applies to calls without a trace context. Others follow their parent.
	SamplesPerMillion int
}

// Attributes of spans, with node ids in hex.
const (
	// nodeKey is the node on which a stage ran.
	nodeKey = attribute.Key("hawser.node.id")
	// peerKey is the node that a request was forwarded to.
	peerKey = attribute.Key("hawser.peer.id")
)

// flushTimeout is how long Close waits for the collector.
const flushTimeout = time.Second

// tracer traces the calls of one node.
type tracer struct {
	node     uint64
	provider *sdk.TracerProvider
	stages   trace.Tracer
	exporter *exporter
}

// newTracer returns a tracer. It connects to the collector when it has spans to send.
func newTracer(server *Config) (*tracer, error) {
	cfg := server.Tracing
	otlp, err := otlptracegrpc.New(context.Background(), otlptracegrpc.WithInsecure(), otlptracegrpc.WithEndpoint(cfg.Address),
		otlptracegrpc.WithRetry(otlptracegrpc.RetryConfig{Enabled: false}))
	if err != nil {
		return nil, fmt.Errorf("tracing: collector %q: %w", cfg.Address, err)
	}
	service := []attribute.KeyValue{attribute.String("service.name", cfg.ServiceName)}
	if cfg.InstanceID != "" {
		service = append(service, attribute.String("service.instance.id", cfg.InstanceID))
	}
	t := &tracer{node: server.MemberID, exporter: newExporter(otlp, server.Metrics, server.Logger)}
	t.provider = sdk.NewTracerProvider(
		sdk.WithBatcher(t.exporter),
		sdk.WithResource(resource.NewSchemaless(service...)),
		sdk.WithSampler(sdk.ParentBased(sdk.TraceIDRatioBased(float64(cfg.SamplesPerMillion)/1e6))),
	)
	t.stages = t.provider.Tracer("github.com/hawser-kv/hawser")
	return t, nil
}

// ServerOption makes a gRPC server begin a span for each call, in the client's W3C trace context.
func (t *tracer) ServerOption() grpc.ServerOption {
	return grpc.StatsHandler(otelgrpc.NewServerHandler(
		otelgrpc.WithTracerProvider(t.provider), otelgrpc.WithMeterProvider(noop.NewMeterProvider()),
		otelgrpc.WithPropagators(propagation.TraceContext{}), otelgrpc.WithSpanAttributes(nodeAttribute(nodeKey, t.node)),
	))
}

// isTraced reports whether the call of a context is traced.
func isTraced(ctx context.Context) bool { return trace.SpanFromContext(ctx).IsRecording() }

// AddStages adds a span for each stage to the span of a call that has ended. The record's clock
// must be background.Uptime.
func (t *tracer) AddStages(ctx context.Context, record *stages.Stopwatch) {
	summary := record.Finish()
	origin := time.Now().Add(-background.Uptime())
	forward := ctx // the stages of another node follow their Forward, and are its children
	for _, in := range summary.Intervals {
		parent, attributes := ctx, []attribute.KeyValue{nodeAttribute(nodeKey, t.node)}
		switch {
		case in.Stage == stages.StageForward:
			attributes = append(attributes, nodeAttribute(peerKey, in.Node))
		case in.Node != 0:
			parent, attributes[0] = forward, nodeAttribute(nodeKey, in.Node)
		}
		child, span := t.stages.Start(parent, in.Stage.String(), trace.WithTimestamp(origin.Add(in.Start)), trace.WithAttributes(attributes...))
		span.End(trace.WithTimestamp(origin.Add(in.End)))
		if in.Stage == stages.StageForward {
			forward = child
		}
	}
}

func nodeAttribute(key attribute.Key, node uint64) attribute.KeyValue {
	return key.String(strconv.FormatUint(node, 16))
}

// Close sends the remaining spans, or gives up on them after a second. It may be called again.
func (t *tracer) Close() {
	ctx, cancel := context.WithTimeout(context.Background(), flushTimeout)
	defer cancel()
	_ = t.provider.Shutdown(ctx) // the exporter reports what is lost
	t.exporter.abandon()
}
