package proxy

import (
	"strings"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// methodMetrics are the counters of one method, with the names and labels of
// go-grpc-prometheus that dashboards know.
type methodMetrics struct {
	started, received, sent, succeeded prometheus.Counter
	// handled lacks only the label of the code.
	handled *prometheus.CounterVec
	// seconds is nil unless extensive metrics are asked for.
	seconds prometheus.Observer
}

// done counts the end of a call that began at start.
func (m *methodMetrics) done(start time.Time, err error) {
	if m.seconds != nil {
		m.seconds.Observe(time.Since(start).Seconds())
	}
	if err == nil {
		m.succeeded.Inc()
	} else {
		m.handled.WithLabelValues(status.Code(err).String()).Inc()
	}
}

// alertedCodes are those that etcd's alert rules count as failures, so its methods have them from the start.
// The zeros of all codes and methods would be most of a scrape.
var alertedCodes = []codes.Code{codes.Unknown, codes.FailedPrecondition, codes.ResourceExhausted, codes.Internal, codes.Unavailable, codes.DataLoss, codes.DeadlineExceeded}

// bindMethods makes the counters of every method that srv serves, at zero, and with ExtensiveMetrics its latency histogram.
func (c *calls) bindMethods(srv *grpc.Server) {
	m, extensive := c.Metrics, c.ExtensiveMetrics
	labels := []string{"grpc_type", "grpc_service", "grpc_method"}
	started := m.counters("grpc_server_started_total", "Total number of RPCs started on the server.", labels...)
	handled := m.counters("grpc_server_handled_total", "Total number of RPCs completed on the server, regardless of success or failure.", append(labels, "grpc_code")...)
	received := m.counters("grpc_server_msg_received_total", "Total number of RPC stream messages received on the server.", labels...)
	sent := m.counters("grpc_server_msg_sent_total", "Total number of gRPC stream messages sent by the server.", labels...)
	var seconds *prometheus.HistogramVec
	if extensive {
		seconds = m.factory.NewHistogramVec(prometheus.HistogramOpts{
			Name: "grpc_server_handling_seconds", Buckets: prometheus.DefBuckets,
			Help: "Histogram of response latency (seconds) of gRPC that had been application-level handled by the server.",
		}, labels)
	}
	for service, info := range srv.GetServiceInfo() {
		for _, method := range info.Methods {
			kind := "unary"
			switch {
			case method.IsClientStream && method.IsServerStream:
				kind = "bidi_stream"
			case method.IsClientStream:
				kind = "client_stream"
			case method.IsServerStream:
				kind = "server_stream"
			}
			mm := &methodMetrics{
				started:   started.WithLabelValues(kind, service, method.Name),
				received:  received.WithLabelValues(kind, service, method.Name),
				sent:      sent.WithLabelValues(kind, service, method.Name),
				succeeded: handled.WithLabelValues(kind, service, method.Name, codes.OK.String()),
				handled:   handled.MustCurryWith(prometheus.Labels{"grpc_type": kind, "grpc_service": service, "grpc_method": method.Name}),
			}
			if extensive {
				mm.seconds = seconds.WithLabelValues(kind, service, method.Name)
			}
			for _, code := range alertedCodes {
				if strings.HasPrefix(service, "etcdserverpb.") {
					mm.handled.WithLabelValues(code.String())
				}
			}
			c.methods["/"+service+"/"+method.Name] = mm
		}
	}
}
