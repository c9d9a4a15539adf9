package node

import (
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/hawser-kv/hawser/internal/capacity/batching"
	"github.com/hawser-kv/hawser/internal/capacity/monitor"
	"github.com/hawser-kv/hawser/proxy/router"
	rangeremote "github.com/hawser-kv/hawser/range/remote"
)

// pacer is a server's batching.Pacer, with the parts that count its requests. Those need the pacer, so they are set later.
type pacer struct {
	*batching.Pacer
	router atomic.Pointer[router.Router]
	// forwarded stays nil on a standalone proxy.
	forwarded atomic.Pointer[rangeremote.Server]
	// alone is set on the only member of a cluster, whose queries are function calls.
	alone atomic.Bool
}

func newPacer(m *monitor.Monitor, electionTimeout time.Duration) *pacer {
	p := &pacer{}
	p.Pacer = batching.NewPacer(m, electionTimeout, p.pending)
	return p
}

func (p *pacer) pending() (requests int64) {
	if r := p.router.Load(); r != nil {
		requests += r.Pending()
	}
	if s := p.forwarded.Load(); s != nil {
		requests += s.Pending()
	}
	return requests
}

// queryWindow implements router.Config.QueryWindow.
func (p *pacer) queryWindow() time.Duration {
	if p.alone.Load() {
		return 0
	}
	return p.QueryWindow()
}

// collector returns the metric of the cycles.
func (p *pacer) collector() prometheus.Collector {
	return prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "hawser_node_batch_cycle_seconds", Help: "How long this node's workers and senders may wait for fuller batches. It is 0 unless the node is short of CPU.",
	}, func() float64 { return p.CycleLength().Seconds() })
}
