// Package node wires one node of Hawser: its data directory, engine, ranges,
// placement service and proxy, its listeners and its background work. It
// decides nothing about data.
package node

import (
	"context"
	"errors"
	"fmt"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"go.etcd.io/etcd/client/pkg/v3/transport"
	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/background"
	"github.com/hawser-kv/hawser/backup/datadir"
	"github.com/hawser-kv/hawser/cmd/config"
	"github.com/hawser-kv/hawser/placement/client"
	"github.com/hawser-kv/hawser/placement/retry"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proxy"
	"github.com/hawser-kv/hawser/proxy/auth"
	"github.com/hawser-kv/hawser/proxy/router"
)

// Config says how a node runs. The zero value of FS is the disk.
type Config struct {
	config.Config
	Logger *zap.Logger
	// FS is where the data is.
	FS vfs.FS
	// Tune changes what a test wants different. May be nil.
	Tune func(*CoreConfig)
	// TuneServer does the same for the server. May be nil.
	TuneServer func(*proxy.Config)
}

// Node is a running node.
type Node struct {
	cfg  Config
	log  *zap.Logger
	core *Core

	server  *proxy.Server
	metrics *proxy.Metrics
	// guard and passwords are of authentication, tokens what users get.
	guard     *proxy.Guard
	tokens    auth.Tokens
	passwords *auth.Passwords
	// listeners are for clients, the first is ClientAddr; webListeners and
	// metricsListeners for HTTP alone and for metrics and health; peerListeners for the
	// other nodes of a cluster.
	listeners, webListeners, metricsListeners, peerListeners []net.Listener
	// peerTLS protects the connections between them, if their URLs are https.
	peerTLS transport.TLSInfo
	// peering is the way to the other nodes.
	peering *peering
	// force is --force-new-cluster.
	force *datadir.Force
	// openFiles is how many file descriptors the engine may use for its tables.
	openFiles int
	// tasks is the background work, and running the goroutines that serve the network.
	tasks   *background.Group
	running sync.WaitGroup
	// draining ends the Watch streams, stopping the background work.
	draining chan struct{}
	stopping chan struct{}
	// giveUp ends the start, if it still goes on.
	giveUp    context.CancelFunc
	failed    chan error
	failOnce  sync.Once
	fault     atomic.Pointer[error]
	closeOnce sync.Once
}

// newNode returns a node of which nothing runs yet.
func newNode(cfg Config) (_ *Node, err error) {
	cfg.EnsureDefaults()
	if cfg.Logger == nil {
		cfg.Logger = zap.NewNop()
	}
	if cfg.FS == nil {
		cfg.FS = vfs.Default
	}
	n := &Node{
		cfg: cfg, log: cfg.Logger, metrics: proxy.NewMetrics(), tasks: background.NewGroup(background.System{}),
		draining: make(chan struct{}), stopping: make(chan struct{}), failed: make(chan error, 1),
	}
	n.force = forceOf(n)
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

// Start opens the data directory, starts the node and returns when it serves
// clients. It answers probes and metrics earlier, while it waits for a quorum.
func Start(ctx context.Context, cfg Config) (_ *Node, err error) {
	n, err := newNode(cfg)
	if err != nil {
		return nil, err
	}
	cfg = n.cfg
	if err := n.force.Run(ctx); err != nil {
		return nil, err
	}
	if err := importOf(&cfg).Run(ctx); err != nil {
		return nil, err
	}
	cluster, err := cfg.initialCluster()
	if err != nil {
		return nil, err
	}
	// The listeners first: a port in use is found before the data is touched.
	if err := n.listen(); err != nil {
		return nil, err
	}
	defer func() {
		if err != nil {
			n.closeListeners()
		}
	}()
	cc := n.coreConfig(cluster)
	if err := n.configureJoin(ctx, cluster, &cc); err != nil {
		return nil, err
	}
	cc.Registry = n.metrics.Registry()
	if cfg.Tune != nil {
		cfg.Tune(&cc)
	}
	if n.core, err = OpenCore(cc); err != nil {
		return nil, err
	}
	n.force.Disarm()
	n.guard = n.core.guard(n.tokens, cfg.ClientTLS.ClientCertAuth)
	if err := n.run(ctx); err != nil {
		// A node that is asked to end while it starts hands its revisions over, too, and
		// leaves no gap.
		end, cancel := context.WithTimeout(context.WithoutCancel(ctx), giveUpTimeout)
		defer cancel()
		return nil, n.end(err, func() error {
			if n.server != nil {
				n.server.Stop()
			}
			return n.stopCore(end, ctx.Err() != nil)
		})
	}
	return n, nil
}

// run starts everything and returns when the node serves, or has a fault.
func (n *Node) run(ctx context.Context) error {
	ctx, n.giveUp = context.WithCancel(ctx)
	defer n.giveUp()
	err := n.begin(ctx)
	if fault := n.fault.Load(); err != nil && fault != nil {
		return *fault // and err what came of it
	}
	return err
}

func (n *Node) begin(ctx context.Context) error {
	c := n.core
	c.Store.Start(context.WithoutCancel(ctx))
	c.Watch.Start()
	faulted := func(what string) func(error) {
		return func(err error) {
			if isDamage(err) {
				c.Integrity.Report(what, err)
				return
			}
			if c.Err() == nil { // else watchStore tells
				n.fail(err)
			}
		}
	}
	c.Compactor.Start(faulted("compaction, which has stopped"))
	c.Materialiser.Start(faulted("a large deletion, which has stopped"))
	c.StartTasks(n.tasks, n.fail)
	n.background(n.watchStore)
	n.background(n.tendKnown)
	n.background(func() { c.Ranges.Prefetch(n.stopping) })
	n.background(func() { c.engine.Tend(n.stopping) })
	n.background(n.watchMembership)
	// Probes are answered before anything that waits for other nodes.
	ready := make(chan struct{})
	if err := n.serve(ready); err != nil {
		return err
	}
	if err := n.peering.begin(ctx); err != nil {
		return err
	}
	c.Begin()
	if err := n.join(ctx); err != nil {
		return err
	}
	c.StartMemberTasks(n.tasks)
	n.background(n.reportStatistics)
	close(ready)
	return nil
}

// background runs fn until the node stops.
func (n *Node) background(fn func()) { n.running.Go(fn) }

// tendKnown takes the keys that were there at the start into the filter of known
// keys, 200,000 a second, and looks now and then whether there is more to do.
func (n *Node) tendKnown() {
	const stepKeys, pause, rest = 2000, 10 * time.Millisecond, 10 * time.Second
	t := time.NewTicker(pause)
	defer t.Stop()
	var failing episode
	for {
		select {
		case <-n.stopping:
			return
		case <-t.C:
		}
		done, err := n.core.MVCC.TendKnown(stepKeys)
		if failing.begins(err) {
			// The node is only slower without the filter; damage is reported by the reads
			// of the same rows.
			n.log.Warn("failed to build the key filter; retrying", zap.Error(err))
		}
		switch {
		case err != nil:
			t.Reset(rest)
		case done:
			t.Reset(rest)
		default:
			t.Reset(pause)
		}
	}
}

// episode is a row of attempts that fail, of which the first is logged. It belongs to
// one goroutine.
type episode struct{ failing bool }

// begins takes how an attempt ended, and reports whether it begins an episode.
func (e *episode) begins(err error) bool {
	begins := err != nil && !e.failing
	e.failing = err != nil
	return begins
}

func (n *Node) watchStore() {
	select {
	case <-n.stopping:
	case <-n.core.Store.Failed():
		n.fail(n.core.Err())
	}
}

// fail reports the fault that ends the node, or its start.
func (n *Node) fail(err error) {
	n.failOnce.Do(func() {
		if !errors.As(err, new(RemovedError)) {
			n.log.Error("fatal error; stopping the node", zap.Error(err))
		}
		n.fault.Store(&err)
		n.failed <- err
		n.giveUp()
	})
}

// askAgainAfter is the pause before S is asked again when it does not serve.
const askAgainAfter = retry.Pause

// current asks S for the current revision and the compacted one, under a permit (R9);
// while S does not serve (no leader, a hand-over) it is asked again.
// router.ErrStalePermit.
func (c *Core) current(ctx context.Context, permit uint64) (revision, compacted int64, err error) {
	return c.currentUnless(ctx, permit, nil)
}

// currentUnless is current, but returns errContactLost when lost is closed.
func (c *Core) currentUnless(ctx context.Context, permit uint64, lost <-chan struct{}) (revision, compacted int64, err error) {
	type answer struct {
		a   *placementpb.QueryAnswer
		err error
	}
	for {
		select {
		case <-lost:
			return 0, 0, errContactLost
		default:
		}
		got := make(chan answer, 1)
		withdraw := c.Client.Query(permit, nil, func(a *placementpb.QueryAnswer, err error) { got <- answer{a, err} })
		select {
		case a := <-got:
			if errors.Is(a.err, client.ErrOverloaded) {
				break // ask again
			}
			if a.err != nil {
				return 0, 0, fmt.Errorf("%w (%w)", router.ErrStopped, a.err)
			}
			if !a.a.Refused {
				c.Router.Saw(a.a.Revision) // it goes into a header of a watch
				return a.a.Revision, a.a.Compacted, nil
			}
			if a.a.Reason == placementpb.RefusalReason_REFUSAL_REASON_STALE_PERMIT {
				return 0, 0, router.ErrStalePermit
			}
		case <-lost:
			withdraw()
			return 0, 0, errContactLost
		case <-ctx.Done():
			withdraw()
			return 0, 0, ctx.Err()
		case <-c.storeFailed():
			withdraw()
			return 0, 0, fmt.Errorf("%w (%w)", router.ErrStopped, c.Store.Err())
		}
		select {
		case <-time.After(askAgainAfter):
		case <-ctx.Done():
			return 0, 0, ctx.Err()
		}
	}
}

// ClientAddr is the address of the first client listener, as a client dials it:
// host and port, or unix:PATH.
func (n *Node) ClientAddr() string {
	addr := n.listeners[0].Addr()
	if addr.Network() == "unix" {
		return "unix:" + addr.String()
	}
	return addr.String()
}

// Err delivers the fault that ended the node, if one does.
func (n *Node) Err() <-chan error { return n.failed }

// Core returns the parts of the node below its listeners, for tests.
func (n *Node) Core() *Core { return n.core }
