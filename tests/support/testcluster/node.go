package testcluster

import (
	"cmp"
	"context"
	"net"
	"net/url"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/hawser-kv/hawser/backup/archive"
	"github.com/hawser-kv/hawser/cmd/config"
	"github.com/hawser-kv/hawser/cmd/node"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proxy"
	"github.com/hawser-kv/hawser/tests/support/deadline"
	"github.com/hawser-kv/hawser/tests/support/ports"
)

// Options say how a node is started. The zero value is a node as a user starts
// it, but that its time limits are far off: what a slow machine does late is
// not what tests are about.
type Options struct {
	// Splits are keys at which the keyspace is cut before Start returns.
	Splits []string
	// Logger is the node's log. nil: none.
	Logger *zap.Logger
	// FS is the node's disk. nil: the real one.
	FS vfs.FS
	// Configure changes the flags. May be nil.
	Configure func(*config.Config)
	// Tune and TuneServer change what flags do not reach. May be nil.
	Tune       func(*node.CoreConfig)
	TuneServer func(*proxy.Config)
}

const (
	// farOff is a time limit that no test waits for.
	farOff = 10 * time.Minute
	// waitLimit is how long a test waits for what must come.
	waitLimit = 2 * time.Minute
)

// config returns the configuration of a node with its data in dir, which serves clients at address.
func (o *Options) config(dir, address string) node.Config {
	cfg := node.Config{FS: o.FS, Logger: cmp.Or(o.Logger, zap.NewNop()), OpenBackups: archive.OpenDirectory, TestHooks: node.TestHooks{TuneServer: o.TuneServer}}
	cfg.DataDir = dir
	cfg.Shards = max(config.DefaultShards(), 2) // Ranges must run in parallel on a small machine too.
	cfg.ListenClientURLs = []url.URL{{Scheme: "http", Host: address}}
	if o.Configure != nil {
		o.Configure(&cfg.Config)
	}
	cfg.Tune = func(c *node.CoreConfig) {
		c.Router.RequestTimeout = farOff
		c.Limits.WaitTicks = int(farOff / (100 * time.Millisecond))
		if o.Tune != nil {
			o.Tune(c)
		}
	}
	return cfg
}

// Node is a node in the test's process.
type Node struct {
	tb  testing.TB
	opt Options
	dir string
	// server is the configuration of its latest server.
	server atomic.Pointer[proxy.Config]

	mu struct {
		sync.Mutex
		node *node.Node
		// up is closed while the node runs.
		up chan struct{}
	}
}

// Start starts a node on a directory of the test, on a port that the system
// chooses. It is closed with the test.
func Start(tb testing.TB, opt Options) *Node {
	tb.Helper()
	if nodes := ClusterSize(tb); nodes > 1 {
		return StartCluster(tb, nodes, withClusterTiming(opt)).Nodes[0]
	}
	n := newNode(tb, opt, filepath.Join(Dir(tb), "node"))
	n.Restart()
	if len(opt.Splits) > 0 {
		n.Split(opt.Splits...)
	}
	return n
}

// newNode returns a node that does not run yet. It is closed with the test.
func newNode(tb testing.TB, opt Options, dir string) *Node {
	n := &Node{tb: tb, opt: opt, dir: dir}
	n.opt.TuneServer = func(c *proxy.Config) {
		if opt.TuneServer != nil {
			opt.TuneServer(c)
		}
		n.server.Store(c)
	}
	n.mu.up = make(chan struct{})
	tb.Cleanup(func() {
		if n.Inside() != nil {
			n.Close()
		}
	})
	return n
}

// Restart starts the node again on its directory, after Close or Kill.
func (n *Node) Restart() {
	n.tb.Helper()
	if err := n.TryRestart(); err != nil {
		n.tb.Fatalf("start the node: %v", err)
	}
}

// TryRestart is Restart for a node that may not start.
func (n *Node) TryRestart() error {
	n.tb.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), waitLimit)
	defer cancel()
	return n.TryRestartUntil(ctx)
}

// TryRestartUntil is TryRestart, and gives up when ctx ends. Each start takes a new port, which stays
// reserved until the test ends, so a caller of a stopped node cannot reach the server of another test.
func (n *Node) TryRestartUntil(ctx context.Context) error {
	n.tb.Helper()
	started, err := node.Start(ctx, n.opt.config(n.dir, ports.Loopback(n.tb)))
	if err != nil {
		return err
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.mu.node != nil {
		n.tb.Fatal("the node runs already")
	}
	n.mu.node = started
	close(n.mu.up)
	return nil
}

// Dir is the node's data directory.
func (n *Node) Dir() string { return n.dir }

// Lose takes the directory of a node that does not run away, as a disk that is lost.
func (n *Node) Lose() {
	n.tb.Helper()
	if err := os.RemoveAll(n.dir); err != nil {
		n.tb.Fatal(err)
	}
}

func (n *Node) take() *node.Node {
	n.mu.Lock()
	defer n.mu.Unlock()
	taken := n.mu.node
	n.mu.node, n.mu.up = nil, make(chan struct{})
	return taken
}

// Close stops the node as SIGTERM does.
func (n *Node) Close() {
	n.tb.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), waitLimit)
	defer cancel()
	if err := n.take().Close(ctx); err != nil {
		n.tb.Errorf("close the node: %v", err)
	}
}

// Kill stops the node without draining or handing over.
func (n *Node) Kill() {
	n.tb.Helper()
	if err := n.take().Kill(); err != nil {
		n.tb.Errorf("kill the node: %v", err)
	}
}

// Inside is the running node, nil between two.
func (n *Node) Inside() *node.Node {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.mu.node
}

// Dial connects to the node, wherever it listens now; between two lives it
// waits for the next.
func (n *Node) Dial(ctx context.Context) (net.Conn, error) {
	for {
		n.mu.Lock()
		in, up := n.mu.node, n.mu.up
		n.mu.Unlock()
		if in != nil {
			var d net.Dialer
			return d.DialContext(ctx, "tcp", in.ClientAddr())
		}
		select {
		case <-up:
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
}

// Client returns a client of its own connection, which finds the node again
// after a restart.
func (n *Node) Client() *clientv3.Client {
	n.tb.Helper()
	return client(n.tb, n.Dial)
}

func client(tb testing.TB, dial func(context.Context) (net.Conn, error)) *clientv3.Client {
	tb.Helper()
	c, err := clientv3.New(clientv3.Config{
		Endpoints: []string{"http://node.test:1"}, // a name for the dialer
		DialOptions: deadline.DialOptions(tb,
			grpc.WithContextDialer(func(ctx context.Context, _ string) (net.Conn, error) { return dial(ctx) }),
		),
		Logger: zap.NewNop(),
	})
	if err != nil {
		tb.Fatalf("make a client: %v", err)
	}
	tb.Cleanup(func() { _ = c.Close() }) // it may have been closed by the test
	return c
}

// Split cuts the keyspace at keys.
func (n *Node) Split(keys ...string) {
	n.tb.Helper()
	c := n.Client()
	defer func() { _ = c.Close() }() // it has answered
	split(n.tb, c, keys)
}

func split(tb testing.TB, c *clientv3.Client, keys []string) {
	tb.Helper()
	admin := adminpb.NewAdminClient(c.ActiveConnection())
	ctx, cancel := context.WithTimeout(context.Background(), waitLimit)
	defer cancel()
	for _, k := range keys {
		at := &adminpb.SplitRangeRequest{At: &adminpb.SplitRangeRequest_Key{Key: []byte(k)}}
		_, err := admin.SplitRange(ctx, at, grpc.WaitForReady(true))
		for status.Code(err) == codes.Unavailable {
			// The sequencer has moved: the split may have been done.
			tb.Logf("split at %.40q, once more: %v", k, err)
			if _, err = admin.SplitRange(ctx, at, grpc.WaitForReady(true)); status.Code(err) == codes.AlreadyExists {
				err = nil
			}
		}
		if err != nil {
			tb.Fatalf("split at %.40q: %v", k, err)
		}
	}
}

// Wait waits until cond holds, and fails the test if it does not for long. what
// says what is waited for.
func Wait(tb testing.TB, what func() string, cond func() bool) {
	tb.Helper()
	limit := time.NewTimer(waitLimit)
	defer limit.Stop()
	again := time.NewTicker(5 * time.Millisecond)
	defer again.Stop()
	for !cond() {
		select {
		case <-limit.C:
			tb.Fatalf("it never came: %s", what())
		case <-again.C:
		}
	}
}

// Reconfigure changes the flags of a node that does not run, after all earlier changes.
func (n *Node) Reconfigure(change func(*config.Config)) {
	before := n.opt.Configure
	n.opt.Configure = func(c *config.Config) {
		if before != nil {
			before(c)
		}
		change(c)
	}
}

// Abandon stops a node that has reported its end on Err.
func (n *Node) Abandon() {
	_ = n.take().Close(context.Background()) // repeats the reported error
}

// SetFS changes the disk of a node that does not run.
func (n *Node) SetFS(fs vfs.FS) { n.opt.FS = fs }
