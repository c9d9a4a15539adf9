package integration

import (
	"context"
	"encoding/hex"
	"fmt"
	"net"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	collectorpb "go.opentelemetry.io/proto/otlp/collector/trace/v1"
	commonpb "go.opentelemetry.io/proto/otlp/common/v1"
	tracepb "go.opentelemetry.io/proto/otlp/trace/v1"
	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"
	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"

	"github.com/hawser-kv/hawser/cmd/config"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

// spanCollector is an OTLP collector that keeps the spans of each trace.
type spanCollector struct {
	collectorpb.UnimplementedTraceServiceServer
	address string

	mu       sync.Mutex
	traces   map[string][]*tracepb.Span
	resource []*commonpb.KeyValue
}

func startSpanCollector(t *testing.T) *spanCollector {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	succeeds(t)(nil, err)
	c, server := &spanCollector{address: l.Addr().String(), traces: map[string][]*tracepb.Span{}}, grpc.NewServer()
	collectorpb.RegisterTraceServiceServer(server, c)
	go func() { _ = server.Serve(l) }()
	t.Cleanup(server.Stop)
	t.Setenv("OTEL_BSP_SCHEDULE_DELAY", "10") // milliseconds between exports
	return c
}

func (c *spanCollector) Export(_ context.Context, r *collectorpb.ExportTraceServiceRequest) (*collectorpb.ExportTraceServiceResponse, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, resource := range r.ResourceSpans {
		c.resource = resource.Resource.Attributes
		for _, scope := range resource.ScopeSpans {
			for _, s := range scope.Spans {
				id := hex.EncodeToString(s.TraceId)
				c.traces[id] = append(c.traces[id], s)
			}
		}
	}
	return &collectorpb.ExportTraceServiceResponse{}, nil
}

func spanAttribute(attributes []*commonpb.KeyValue, key string) string {
	for _, a := range attributes {
		if a.Key == key {
			return a.Value.GetStringValue()
		}
	}
	return ""
}

// tree returns the spans below a parent as NAME@NODE(CHILDREN), in the order of their export.
func (c *spanCollector) tree(trace, parent string, nodes map[string]string) string {
	var out []string
	for _, s := range c.traces[trace] {
		if hex.EncodeToString(s.ParentSpanId) == parent {
			text := s.Name + "@" + nodes[spanAttribute(s.Attributes, "hawser.node.id")]
			if children := c.tree(trace, hex.EncodeToString(s.SpanId), nodes); children != "" {
				text += "(" + children + ")"
			}
			out = append(out, text)
		}
	}
	return strings.Join(out, " ")
}

func TestStagesAcrossNodesAreTracedAndLogged(t *testing.T) {
	collector, ok := startSpanCollector(t), succeeds(t)
	core, logs := observer.New(zap.WarnLevel)
	cluster := testcluster.StartCluster(t, 3, testcluster.Options{Splits: []string{"m"}, Logger: zap.New(core), Configure: func(c *config.Config) {
		c.Tracing = config.Tracing{Enabled: true, Address: collector.address, ServiceName: "store", InstanceID: c.Name}
		c.WarningUnaryRequestDuration = time.Nanosecond
	}})
	var leader *testcluster.Node
	testcluster.Wait(t, func() string { return "a sequencer" }, func() bool { leader = cluster.Leader(); return leader != nil })
	entry := cluster.Nodes[(slices.Index(cluster.Nodes, leader)+1)%3]
	idOf := func(n *testcluster.Node) string { return strconv.FormatUint(n.Inside().Core().NodeID, 16) }
	nodes := map[string]string{idOf(leader): "leader", idOf(entry): "entry"}
	atEntry, atLeader := entry.Client(), leader.Client()

	traces := 0
	both := []clientv3.Op{clientv3.OpPut("a", "v"), clientv3.OpPut("z", "v")}
	for _, tc := range []struct {
		client *clientv3.Client
		op     clientv3.Op
		want   string
	}{
		{atLeader, clientv3.OpPut("a", "v"), "Put@leader(queue@leader grant@leader replication@leader apply@leader)"},
		{atLeader, clientv3.OpTxn(nil, both, nil), "Txn@leader(queue@leader read@leader replication@leader)"},
		{atEntry, clientv3.OpTxn(nil, both, nil), "Txn@entry(queue@entry forward@entry(queue@leader read@leader replication@leader))"},
		{atEntry, clientv3.OpGet("a"), "Range@entry(grant@entry apply@entry read@entry)"},
		{atEntry, clientv3.OpPut("a\x1b\xff", "v"), "Put@entry(queue@entry forward@entry(queue@leader grant@leader replication@leader apply@leader))"},
	} {
		// Until the leaders have gathered on the sequencer's node, a request takes other ways.
		var got string
		testcluster.Wait(t, func() string { return fmt.Sprintf("the spans %s, not %s", tc.want, got) }, func() bool {
			traces++
			trace, parent := fmt.Sprintf("%032x", traces), "00000000000000aa"
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			ok(tc.client.Do(metadata.AppendToOutgoingContext(ctx, "traceparent", "00-"+trace+"-"+parent+"-01"), tc.op))
			testcluster.Wait(t, func() string { return "the server span" }, func() bool {
				collector.mu.Lock()
				defer collector.mu.Unlock()
				got = collector.tree(trace, parent, nodes)
				return got != ""
			})
			// Admission adds a span when the request has waited.
			for _, node := range nodes {
				got = strings.Replace(got, "(queue@"+node+" queue@"+node, "(queue@"+node, 1)
			}
			return got == "etcdserverpb.KV/"+tc.want
		})
	}

	collector.mu.Lock()
	defer collector.mu.Unlock()
	if len(collector.traces) != traces {
		t.Errorf("%d traces at a sampling rate of 0, of which the client began %d", len(collector.traces), traces)
	}
	if r := collector.resource; spanAttribute(r, "service.name") != "store" || !strings.HasPrefix(spanAttribute(r, "service.instance.id"), "n") {
		t.Errorf("resource %v", r)
	}

	slow := logs.FilterMessage("request stats").FilterField(zap.String("key", `a\x1b\xff`)).All()
	if len(slow) == 0 {
		t.Fatal("the last put is not in the slow-request log")
	}
	fields := slow[len(slow)-1].ContextMap()
	var sum time.Duration
	for _, stage := range []string{"queue", "grant", "replication", "apply", "read", "forward"} {
		sum += fields[stage].(time.Duration)
	}
	if fields["replication"].(time.Duration) <= 0 || sum > fields["time spent"].(time.Duration) || fields["forwarded to"] != idOf(leader) {
		t.Errorf("slow-request fields %v", fields)
	}
}

func TestASilentCollectorHoldsNeitherCallsNorShutdown(t *testing.T) {
	t.Parallel()
	silent, err := net.Listen("tcp", "127.0.0.1:0") // accepts nothing
	succeeds(t)(nil, err)
	defer silent.Close()
	n := testcluster.Start(t, testcluster.Options{Configure: func(c *config.Config) {
		c.Tracing = config.Tracing{Enabled: true, Address: silent.Addr().String(), SamplesPerMillion: 1_000_000}
	}})
	c := n.Client()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	for range 1000 { // more spans than the exporter's queue holds
		succeeds(t)(c.Get(ctx, "k"))
	}
	succeeds(t)(nil, n.Inside().Close(ctx))
}
