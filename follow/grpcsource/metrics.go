package grpcsource

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"net/http"
	"net/url"
	"slices"
	"time"

	dto "github.com/prometheus/client_model/go"
	"github.com/prometheus/common/expfmt"
	"github.com/prometheus/common/model"

	"github.com/hawser-kv/hawser/follow/preflight"
	"github.com/hawser-kv/hawser/internal/background"
)

// maxMetricsBytes bounds a page of metrics. etcd's has about 200 KB.
const maxMetricsBytes = 16 << 20

// maxRescrapes bounds the further samples that look for a moment without a forwarded renewal.
const maxRescrapes = 16

// sampleMetrics reads the metrics at one endpoint of the source. Unless watch is 0, it fills in those of clients, for
// which it repeats the sample until that time has passed or a client has called.
func (e endpoint) sampleMetrics(ctx context.Context, watch time.Duration) (*preflight.SourceMetrics, error) {
	page, transport := url.URL{Scheme: "http", Host: e.address, Path: "/metrics"}, &http.Transport{TLSClientConfig: e.tls.Clone()}
	defer transport.CloseIdleConnections()
	if e.tls != nil {
		page.Scheme = "https"
	}
	ctx, cancel := context.WithTimeout(ctx, watch+callTimeout)
	defer cancel()
	first, err := scrape(ctx, transport, page.String())
	if err != nil {
		return nil, fmt.Errorf("%s: %w", &page, err)
	}
	m := &preflight.SourceMetrics{QuotaBytes: max(first.sum("etcd_server_quota_backend_bytes", nil), 0), Compactions: first.sum(startedMetric, labelled(methodLabel, "Compact"))}
	if watch == 0 {
		return m, nil
	}
	second := first
	for end := time.Now().Add(watch); m.Calls == 0 && time.Now().Before(end); {
		background.Sleep(ctx, preflight.SampleInterval)
		first = second
		if second, err = scrape(ctx, transport, page.String()); err != nil {
			return nil, fmt.Errorf("%s: %w", &page, err)
		}
		m.Calls = max(second.clientCalls()-first.clientCalls(), 0) // A restart resets the counters.
	}
	m.WatchStreams = min(first.watchStreams(), second.watchStreams())
	m.Relays = max(first.relays(), second.relays())
	if second[requestsMetric] == nil || second[startedMetric] == nil {
		return nil, fmt.Errorf("%s counts no calls", &page)
	}
	streams := keepAliveStreams{most: math.MaxInt64}
	for i := 0; !streams.add(first, second) && i < maxRescrapes; i++ {
		first = second
		if second, err = scrape(ctx, transport, page.String()); err != nil {
			break
		}
	}
	m.KeepAliveStreams, m.MaybeKeepAliveStreams = streams.least, streams.most-streams.least
	return m, nil
}

// keepAliveStreams bounds the number of those that stay open. A forwarded renewal is a short stream, which the metrics
// do not tell from a client's. The counters of one page are not read at one moment, so each bound takes two pages.
type keepAliveStreams struct{ least, most int64 }

// add takes two consecutive samples, and reports whether the bounds have met.
func (k *keepAliveStreams) add(earlier, later sample) (exact bool) {
	const method = "LeaseKeepAlive"
	k.most = max(min(k.most, stillOpen(later, earlier, methodLabel, method)), 0)
	k.least = min(max(k.least, stillOpen(earlier, later, methodLabel, method)), k.most)
	return k.least == k.most
}

// sample is a page of metrics by name.
type sample map[string]*dto.MetricFamily

// scrape follows no redirect, so that it reaches only the endpoint.
func scrape(ctx context.Context, transport http.RoundTripper, page string) (sample, error) {
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, page, nil)
	if err != nil {
		return nil, err
	}
	response, err := transport.RoundTrip(request)
	if err != nil {
		return nil, err
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK {
		return nil, fmt.Errorf("HTTP status %d", response.StatusCode)
	}
	parser := expfmt.NewTextParser(model.UTF8Validation)
	families, err := parser.TextToMetricFamilies(io.LimitReader(response.Body, maxMetricsBytes))
	if err != nil || families[watchStreamsMetric] == nil {
		return nil, errors.New("the page is not that of etcd's metrics")
	}
	return families, nil
}

const (
	watchStreamsMetric = "etcd_debugging_mvcc_watch_stream_total"
	requestsMetric     = "etcd_server_client_requests_total"
	startedMetric      = "grpc_server_started_total"
	handledMetric      = "grpc_server_handled_total"
	methodLabel        = "grpc_method"
)

// sum adds the series of a counter or gauge that have a selected label, or all if selected is nil.
func (s sample) sum(name string, selected func(*dto.LabelPair) bool) (total int64) {
	for _, m := range s[name].GetMetric() {
		if selected == nil || slices.ContainsFunc(m.Label, selected) {
			total += int64(m.GetCounter().GetValue() + m.GetGauge().GetValue())
		}
	}
	return total
}

// stillOpen returns how many calls with a label had begun in one sample, and not ended in another.
func stillOpen(begun, ended sample, name, value string) int64 {
	return begun.sum(startedMetric, labelled(name, value)) - ended.sum(handledMetric, labelled(name, value))
}

func labelled(name, value string) func(*dto.LabelPair) bool {
	return func(l *dto.LabelPair) bool { return l.GetName() == name && l.GetValue() == value }
}

func (s sample) watchStreams() int64 { return s.sum(watchStreamsMetric, nil) }

// clientCalls counts the calls that no follower has made or forwarded.
func (s sample) clientCalls() int64 {
	return s.sum(requestsMetric, func(l *dto.LabelPair) bool {
		return l.GetName() == "client_api_version" && l.GetValue() != clientLabel
	})
}
