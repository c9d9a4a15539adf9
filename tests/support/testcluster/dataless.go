package testcluster

import (
	"context"
	"math"
	"net"
	"sync"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/test/bufconn"

	"github.com/hawser-kv/hawser/cmd/node"
	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/internal/capacity/monitor"
	"github.com/hawser-kv/hawser/internal/capacity/workbudget"
	"github.com/hawser-kv/hawser/internal/clock"
	"github.com/hawser-kv/hawser/mvcc"
	placementclient "github.com/hawser-kv/hawser/placement/client"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangewire"
	"github.com/hawser-kv/hawser/proxy"
	"github.com/hawser-kv/hawser/proxy/admission"
	"github.com/hawser-kv/hawser/proxy/keyspace"
	"github.com/hawser-kv/hawser/proxy/remote"
	"github.com/hawser-kv/hawser/proxy/router"
	"github.com/hawser-kv/hawser/proxy/watch"
	"github.com/hawser-kv/hawser/tests/support/direct"
)

// Dataless is a proxy that has no replica of any range: everything it answers comes from
// a node as messages of rangepb.Ranges over gRPC, in the same process. Its conversation
// with the sequencer is in memory.
type Dataless struct {
	tb     testing.TB
	core   *node.Core
	grpc   *grpc.Server
	pipe   *bufconn.Listener
	conns  connections
	client *placementclient.Client
	detach func()

	*keyspace.Keyspace
	server   *proxy.Server
	listener net.Listener
	stop     context.CancelFunc
	conn     *grpc.ClientConn
	running  sync.WaitGroup
	watching *background.Group
	closed   sync.Once
}

// connections are those to the node; they can be broken.
type connections struct {
	sync.Mutex
	open []net.Conn
}

// datalessID is the id of the proxy's node, which is not in the cluster.
const datalessID = 1 << 40

// DatalessOptions say how a proxy without data is started.
type DatalessOptions struct {
	// ChunkBytes is remote.Config's. 0: the default.
	ChunkBytes uint32
	// SpanKeys is router.Config's. 0: the default.
	SpanKeys int64
	// WatchLimits are those of its hub.
	WatchLimits watch.Limits
	// TuneServer may change the server's configuration. May be nil.
	TuneServer func(*proxy.Config)
	// NodeOptions are added to the gRPC server that the proxy calls, to intercept its calls.
	NodeOptions []grpc.ServerOption
}

// StartDataless starts a proxy without data beside a node. It ends with the test, before
// the node.
func StartDataless(tb testing.TB, n *Node, opt DatalessOptions) *Dataless {
	tb.Helper()
	p := &Dataless{tb: tb, core: n.Inside().Core(), pipe: bufconn.Listen(1 << 20)}
	p.grpc = grpc.NewServer(append(opt.NodeOptions, grpc.MaxRecvMsgSize(rangewire.MaxMessageBytes), grpc.MaxSendMsgSize(math.MaxInt32))...)
	p.core.Remote.Register(p.grpc)
	p.running.Go(func() { _ = p.grpc.Serve(p.pipe) }) // until it is stopped
	conn, err := grpc.NewClient("passthrough:///node", grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(math.MaxInt32), grpc.MaxCallSendMsgSize(math.MaxInt32)),
		grpc.WithContextDialer(func(ctx context.Context, _ string) (net.Conn, error) {
			c, err := p.pipe.DialContext(ctx)
			if err == nil {
				p.conns.Lock()
				p.conns.open = append(p.conns.open, c)
				p.conns.Unlock()
			}
			return c, err
		}))
	if err != nil {
		tb.Fatal(err)
	}
	p.wire(conn, *n.server.Load(), opt)
	p.serve()
	p.conn = conn
	tb.Cleanup(p.Close)
	return p
}

// wire gives the proxy its own keyspace. It shares the other parts with the node, whose configuration sc is.
func (p *Dataless) wire(conn grpc.ClientConnInterface, sc proxy.Config, opt DatalessOptions) {
	p.client = placementclient.New(placementclient.Config{
		ClusterID: p.core.ClusterID, NodeID: datalessID, FirstSession: 1, Link: direct.Link{Service: p.core.Placement},
		Range:      func(uint64, *placementpb.FromSequencer) {}, // it has none
		NewSession: func(_, _ uint64) {}, Heartbeat: func(uint64, *placementpb.Heartbeat) {},
		Refused: func(reason placementpb.RefusalReason) { p.tb.Errorf("the proxy gets no session: %v", reason) },
		Clock:   clock.New(clock.Config{NodeID: datalessID, Now: time.Now, Members: p.core.Members.Known, Logger: sc.Logger}),
		Cut: func(c *placementpb.Cut) {
			if err := p.Cut(c); err != nil {
				p.tb.Error(err)
			}
		},
	})
	p.Keyspace = keyspace.New(keyspace.Config{
		Ranges: remote.Config{
			ClusterID: p.core.ClusterID, NodeID: datalessID, ChunkBytes: opt.ChunkBytes,
			Conn:    func(uint64) (grpc.ClientConnInterface, error) { return conn, nil },
			Prefers: func([]byte, uint64) bool { return true },
			Home:    func() uint64 { return 0 }, Congested: func() bool { return false }, Slack: func() time.Duration { return 0 },
		},
		Watch: watch.Config{Limits: opt.WatchLimits, Floors: func() mvcc.Thresholds { return mvcc.Thresholds{} }},
		Admission: admission.Config{
			Now: background.Uptime, After: background.System{}.After, Congested: func() bool { return false },
			Background: workbudget.New(background.Uptime, new(monitor.Monitor), 2),
		},
		History: new(remote.History), Local: keyspace.NoData{}, Logger: sc.Logger, Follow: func() *placementpb.FollowState { return nil },
		// Its cuts are always prompt and whole.
		PaceCuts: func(bool) bool { return false }, CanScopeCuts: func() bool { return false }, ScopeCuts: func(*placementpb.CutScope) {},
		Router: router.Config{
			Sequencer: p.client, RequestTimeout: farOff, SpanKeys: opt.SpanKeys,
			Now: time.Now, NewTimer: time.NewTimer, After: background.System{}.After, Go: func(f func()) { go f() },
			Fenced: func() bool { return false }, Floors: func() mvcc.Thresholds { return mvcc.Thresholds{} },
			QueryWindow: func() time.Duration { return 0 }, Slack: func() time.Duration { return 0 },
		},
	})
	sc.Settings, sc.Metrics = proxy.Settings{RequestTimeout: farOff}, proxy.NewMetrics()
	sc.Router, sc.Admission = p.Router, p.Admission
	sc.Watches = proxy.WatchSource{
		Service: p.Watch, Current: p.current, Versions: p.History,
		Known: func() (int64, bool) { return 0, false },
	}
	if opt.TuneServer != nil {
		opt.TuneServer(&sc)
	}
	server, err := proxy.NewServer(sc)
	if err != nil {
		p.tb.Fatal(err)
	}
	p.server = server
}

// current asks the sequencer for the current revision and the compacted one.
func (p *Dataless) current(ctx context.Context, permit uint64) (revision, compacted int64, err error) {
	rev, err := p.Router.Confirm(ctx, permit)
	_, compacted = p.Frontier.Revision()
	return rev, compacted, err
}

func (p *Dataless) serve() {
	p.watching = background.NewGroup(background.System{})
	p.Watch.StartTasks(p.watching)
	p.detach = p.core.Placement.Attach(datalessID, p.client.Deliver)
	p.client.Start()
	ctx, cancel := context.WithCancel(context.Background())
	p.stop = cancel
	p.running.Go(func() {
		t := time.NewTicker(100 * time.Millisecond)
		defer t.Stop()
		for {
			select {
			case <-ctx.Done():
				return
			case <-t.C:
				p.Tick(10)
			}
		}
	})
	var err error
	if p.listener, err = net.Listen("tcp", "127.0.0.1:0"); err != nil {
		p.tb.Fatal(err)
	}
	p.running.Go(func() { _ = p.server.Serve(p.listener) }) // until it is stopped
}

// Connect returns a plain gRPC connection to the proxy, which ends with the test.
func (p *Dataless) Connect(opts ...grpc.DialOption) *grpc.ClientConn {
	p.tb.Helper()
	conn, err := grpc.NewClient("passthrough:///"+p.listener.Addr().String(), append(opts, grpc.WithTransportCredentials(insecure.NewCredentials()))...)
	if err != nil {
		p.tb.Fatal(err)
	}
	p.tb.Cleanup(func() { _ = conn.Close() }) // the test is over
	return conn
}

// Close stops the proxy. It may be called again.
func (p *Dataless) Close() { p.closed.Do(p.close) }

func (p *Dataless) close() {
	p.stop()
	p.server.Stop()
	p.Router.Stop()
	p.Ranges.Close()
	p.detach()
	p.client.Stop()
	p.watching.Stop()
	p.watching.Wait()
	if err := p.conn.Close(); err != nil {
		p.tb.Error(err)
	}
	p.grpc.Stop()
	p.running.Wait()
}

// Addr is where clients find the proxy: host and port.
func (p *Dataless) Addr() string { return p.listener.Addr().String() }

// Client returns a client of the proxy.
func (p *Dataless) Client() *clientv3.Client {
	p.tb.Helper()
	return client(p.tb, func(ctx context.Context) (net.Conn, error) {
		var d net.Dialer
		return d.DialContext(ctx, "tcp", p.Addr())
	})
}

// Break breaks the connections to the node; new ones are made.
func (p *Dataless) Break() {
	p.conns.Lock()
	defer p.conns.Unlock()
	for _, c := range p.conns.open {
		_ = c.Close() // it may have ended
	}
	p.conns.open = nil
}
