package node

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/prometheus/client_golang/prometheus"
	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/cmd/tlsport"
	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/internal/capacity"
	"github.com/hawser-kv/hawser/internal/capacity/batching"
	"github.com/hawser-kv/hawser/internal/capacity/workbudget"
	"github.com/hawser-kv/hawser/internal/inprocess"
	"github.com/hawser-kv/hawser/internal/logging"
	"github.com/hawser-kv/hawser/placement/membership"
	"github.com/hawser-kv/hawser/proxy"
	"github.com/hawser-kv/hawser/proxy/auth"
	"github.com/hawser-kv/hawser/proxy/guard"
	"github.com/hawser-kv/hawser/proxy/inspect"
)

// process is what a node and a standalone proxy both run around their frontend: listeners, etcd's
// services, background work and the fault that ends them.
type process struct {
	cfg   Config
	log   *zap.Logger
	front *Frontend
	// startDir is the working directory at the start of an embedded server, and otherwise empty.
	startDir string
	// diskless is set for a standalone proxy, which has no data directory.
	diskless bool
	*Resources
	// memory is set before anything is opened.
	memory capacity.MemoryBudget

	server    *proxy.Server
	inspector *inspect.Inspector
	// endpoint is that of an embedded server, and otherwise nil.
	endpoint *inprocess.Endpoint
	metrics  *proxy.Metrics
	// guard and passwords are of authentication, tokens what users get.
	guard     *guard.Guard
	tokens    auth.Tokens
	passwords *auth.Passwords
	// listeners are for clients, the first is ClientAddr; webListeners and
	// metricsListeners for HTTP alone and for metrics and health; peerListeners for the
	// other nodes of a cluster.
	listeners, webListeners, metricsListeners, peerListeners []net.Listener
	// clientPlaces are those of the connections to listeners and webListeners.
	clientPlaces *places
	// clientTLS and peerTLS protect the connections whose URLs are https.
	clientTLS, peerTLS tlsport.Port
	// tasks is the background work, and running the goroutines that serve the network.
	tasks   *background.Group
	running sync.WaitGroup
	// serving ends when the server begins to drain, and with it the calls about following.
	serving    context.Context
	endServing context.CancelFunc
	// ready is closed when clients are served, and stopping ends the background work.
	ready, stopping chan struct{}
	// giveUp ends the start, if it still goes on.
	giveUp    context.CancelFunc
	failed    chan error
	failOnce  sync.Once
	fault     atomic.Pointer[error]
	closeOnce sync.Once
}

// newProcess returns a process of which nothing runs yet.
func newProcess(cfg Config) (_ *process, err error) {
	given := cfg.Config
	cfg.EnsureDefaults()
	if cfg.Embedded {
		cfg.ListenClientURLs, cfg.AdvertiseClientURLs, cfg.ListenPeerURLs = given.ListenClientURLs, given.AdvertiseClientURLs, given.ListenPeerURLs
	}
	if cfg.FS == nil {
		cfg.FS = vfs.Default
	}
	n := &process{
		cfg: cfg, Resources: NewResources(cfg.ElectionTimeout), log: cfg.Logger, metrics: proxy.NewMetrics(), tasks: background.NewGroup(background.System{}),
		ready: make(chan struct{}), stopping: make(chan struct{}), failed: make(chan error, 1),
	}
	n.serving, n.endServing = context.WithCancel(context.Background())
	n.machine, n.cpuQuota, n.cpuTime, n.hasMemory = machineOf(&cfg), capacity.CgroupCores(os.DirFS("/")), cpuTimePerCore, n.hasMemoryForFiles
	cores := min(float64(n.machine.Cores), n.cpuQuota)
	n.pacer, n.budget = batching.NewPacer(&n.monitor, cfg.ElectionTimeout, cores), workbudget.New(background.Uptime, &n.monitor, cores)
	if cfg.Embedded {
		n.endpoint = inprocess.NewEndpoint("embedded")
		n.startDir, _ = os.Getwd() // Without one, a relative path fails when it is used.
	}
	n.export(func(out logging.Samples) { tlsport.Collect(n.tlsFiles(), out) })
	// Its keys first: what is asked for and cannot be had is found before the data is
	// touched.
	if n.tokens, err = auth.NewTokens(cfg.AuthToken, time.Duration(cfg.AuthTokenTTLSeconds)*time.Second, n.log); err != nil {
		return nil, fmt.Errorf("--auth-token=%s: %w", cfg.AuthToken, err)
	}
	if n.passwords, err = auth.NewPasswords(cfg.BcryptCost); err != nil {
		return nil, err
	}
	return n, nil
}

// run calls begin, and then lets clients in. A fault ends it early.
func (n *process) run(ctx context.Context, begin func(context.Context) error) error {
	ctx, n.giveUp = context.WithCancel(ctx)
	defer n.giveUp()
	err := begin(ctx)
	if err == nil {
		err = n.requireLogins(ctx)
	}
	if err == nil {
		close(n.ready)
		n.inspector.Started()
	} else if fault := n.fault.Load(); fault != nil {
		return *fault // and err is what came of it
	}
	return err
}

// use makes f the frontend. Call it before the first cut.
func (n *process) use(f *Frontend) {
	n.front, n.guard = f, f.guard(n.tokens, n.cfg.ClientTLS.ClientCertAuth)
}

// export adds collectors to the metrics.
func (n *process) export(collectors ...logging.Collector) {
	for _, c := range collectors {
		n.metrics.Registry().MustRegister(c)
	}
}

// fail reports the fault that ends the node, or its start.
func (n *process) fail(err error) {
	n.failOnce.Do(func() {
		if !errors.As(err, new(membership.RemovedError)) {
			n.log.Error("fatal error; stopping the node", zap.Error(err))
		}
		n.fault.Store(&err)
		n.failed <- err
		n.giveUp()
	})
}

// ClientAddr is the address of the first client listener, as a client dials it:
// host and port, or unix:PATH. It is empty if there is none.
func (n *process) ClientAddr() string {
	if len(n.listeners) == 0 {
		return ""
	}
	addr := n.listeners[0].Addr()
	if addr.Network() == "unix" {
		return "unix:" + addr.String()
	}
	return addr.String()
}

// Endpoint is where clients in the process reach an embedded server.
func (n *process) Endpoint() *inprocess.Endpoint { return n.endpoint }

// Metrics returns the collector of all metrics.
func (n *process) Metrics() prometheus.Collector { return n.metrics.Registry() }

// Err delivers the fault that ended the node, if one does.
func (n *process) Err() <-chan error { return n.failed }
