package node

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"runtime/debug"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc"

	"github.com/hawser-kv/hawser/cmd/config"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/tests/support/deadline"
	"github.com/hawser-kv/hawser/tests/support/ports"
)

// heldIO holds the first file operation of a kind that has a given function on its stack.
type heldIO struct {
	kind              errorfs.OpKind
	function          string
	armed             atomic.Bool
	reached, released chan struct{}
}

func holdIO(kind errorfs.OpKind, function string) *heldIO {
	return &heldIO{kind: kind, function: function, reached: make(chan struct{}), released: make(chan struct{})}
}

func (h *heldIO) fs() vfs.FS { return errorfs.Wrap(vfs.Default, errorfs.InjectorFunc(h.inject)) }

func (h *heldIO) inject(op errorfs.Op) error {
	if op.Kind == h.kind && h.armed.Load() && bytes.Contains(debug.Stack(), []byte(h.function)) && h.armed.Swap(false) {
		close(h.reached)
		<-h.released
	}
	return nil
}

// longCall is a client, and what its calls need to know of the server.
type longCall struct {
	*clientv3.Client
	ctx   context.Context
	admin adminpb.AdminClient
	lease clientv3.LeaseID
}

func errorOf[T any](_ T, err error) error { return err }

func receiveAll[T any](stream grpc.ServerStreamingClient[T], err error) error {
	for err == nil {
		_, err = stream.Recv()
	}
	return err
}

func discardBody(resp *http.Response, err error) error {
	if err != nil {
		return err
	}
	return resp.Body.Close()
}

// A proxy's calls reach a member on its peer port, and use the handlers that other members use.
func TestAStopWaitsForEveryReaderOfTheEngine(t *testing.T) {
	const handler = "grpc.(*Server)"
	prefix := clientv3.WithPrefix()
	for name, c := range map[string]struct {
		// direct and proxied name the function that reads; "" skips that way.
		direct, proxied string
		call            func(longCall) error
	}{
		"list":       {handler, handler, func(c longCall) error { return errorOf(c.Get(c.ctx, "k", prefix)) }},
		"get":        {handler, "router.(*Delegated)", func(c longCall) error { return errorOf(c.Get(c.ctx, "k0005", clientv3.WithRev(2))) }},
		"delete":     {handler, handler, func(c longCall) error { return errorOf(c.Delete(c.ctx, "k", prefix, clientv3.WithPrevKV())) }},
		"hash":       {"Hash", handler, func(c longCall) error { return errorOf(c.HashKV(c.ctx, c.Endpoints()[0], 0)) }},
		"watch":      {"proxy/watch.", handler, func(c longCall) error { return new(<-c.Watch(c.ctx, "k", prefix, clientv3.WithRev(2))).Err() }},
		"lease keys": {handler, handler, func(c longCall) error { return errorOf(c.TimeToLive(c.ctx, c.lease, clientv3.WithAttachedKeys())) }},
		"revoke":     {"LeaseKeys", "LeaseKeys", func(c longCall) error { return errorOf(c.Revoke(c.ctx, c.lease)) }},
		"compact":    {"range/compactor.", "", func(c longCall) error { return errorOf(c.Compact(c.ctx, 3, clientv3.WithCompactPhysical())) }},
		"usage": {"(*Meter).MeasureUsage", handler, func(c longCall) error {
			return errorOf(c.admin.Usage(c.ctx, &adminpb.UsageRequest{Prefix: []byte("k0")}))
		}},
		"backup": {handler, handler, func(c longCall) error { return receiveAll(c.admin.Backup(c.ctx, &adminpb.BackupRequest{})) }},
		"check":  {"(*Hasher)", "(*Hasher)", func(c longCall) error { return receiveAll(c.admin.CheckRanges(c.ctx, &adminpb.CheckRangesRequest{})) }},
		"console": {"(*Meter).MeasureUsage", "", func(c longCall) error {
			return discardBody(http.Post("http://"+c.Endpoints()[0]+"/ui/api/Usage", "application/json", strings.NewReader(`{"prefix":"azA="}`)))
		}},
		"gateway": {"internal/inprocess", "", func(c longCall) error {
			return discardBody(http.Post("http://"+c.Endpoints()[0]+"/v3/kv/range", "application/json", strings.NewReader(`{"key":"AA==","range_end":"AA=="}`)))
		}},
		"defragment": {"(*DB).compact", "", func(c longCall) error {
			return errors.Join(errorOf(c.Delete(c.ctx, "k0001")), errorOf(c.Compact(c.ctx, 3)), errorOf(c.Defragment(c.ctx, c.Endpoints()[0])))
		}},
		"snapshot": {"hawser/backup", "hawser/backup", func(c longCall) error {
			snapshot, err := c.SnapshotWithVersion(c.ctx)
			if err != nil {
				return err
			}
			return errorOf(io.Copy(io.Discard, snapshot.Snapshot))
		}},
		"renewal": {"(*leaseServer).renew", "", func(c longCall) error {
			err := errors.Join(errorOf(c.UserAdd(c.ctx, "root", "p")), errorOf(c.UserGrantRole(c.ctx, "root", "root")),
				errorOf(c.UserAdd(c.ctx, "user", "p")), errorOf(c.AuthEnable(c.ctx)))
			if err != nil {
				return err
			}
			user, err := clientv3.New(clientv3.Config{Endpoints: c.Endpoints(), Username: "user", Password: "p", Context: c.ctx, Logger: zap.NewNop()})
			if err != nil {
				return err
			}
			defer user.Close()
			return errorOf(user.KeepAliveOnce(c.ctx, c.lease))
		}},
	} {
		t.Run(name, func(t *testing.T) { stopDuring(t, c.call, c.direct, false) })
		if c.proxied != "" {
			t.Run(name+" through a proxy", func(t *testing.T) { stopDuring(t, c.call, c.proxied, true) })
		}
	}
}

// startCold returns a node that has keys with a lease, none of them in memory.
func startCold(t *testing.T, fs vfs.FS) (*Node, clientv3.LeaseID) {
	ctx := deadline.Context(t)
	cfg := Config{Logger: zap.NewNop(), FS: fs, TestHooks: TestHooks{Tune: func(c *CoreConfig) { c.Engine.CacheBytes = 1 }}}
	cfg.DataDir = t.TempDir()
	cfg.ListenClientURLs = anyPort
	cfg.ListenPeerURLs = []url.URL{{Scheme: "http", Host: ports.Loopback(t)}}
	cfg.InitialAdvertisePeerURLs = cfg.ListenPeerURLs
	cfg.AcceptProxies = true
	cfg.BcryptCost = 4
	cfg.MaxTxnOps = 1500
	n, err := Start(ctx, cfg)
	if err != nil {
		t.Fatal(err)
	}
	c := dial(t, n)
	lease, err := c.Grant(ctx, 3600)
	if err != nil {
		t.Fatal(err)
	}
	for batch := range 2 {
		puts := make([]clientv3.Op, cfg.MaxTxnOps)
		for i := range puts {
			puts[i] = clientv3.OpPut(fmt.Sprintf("k%04d", batch*len(puts)+i), "v", clientv3.WithLease(lease.ID))
		}
		if _, err := c.Txn(ctx).Then(puts...).Commit(); err != nil {
			t.Fatal(err)
		}
	}
	closeTest(t, n)
	if n, err = Start(ctx, cfg); err != nil {
		t.Fatal(err)
	}
	return n, lease.ID
}

// stopDuring stops a node while a function of a call waits for the disk.
func stopDuring(t *testing.T, call func(longCall) error, function string, proxied bool) {
	t.Parallel()
	ctx, cancel := context.WithCancel(deadline.Context(t))
	defer cancel()
	read := holdIO(errorfs.OpFileReadAt, function)
	n, lease := startCold(t, read.fs())
	endpoint := n.ClientAddr()
	if proxied {
		cfg := Config{Logger: zap.NewNop()}
		cfg.ListenClientURLs = anyPort
		p, err := StartProxy(ctx, cfg, n.cfg.ListenPeerURLs)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = p.Close(ctx) }) // The context has ended by then.
		endpoint = p.ClientAddr()
	}
	client, err := clientv3.New(clientv3.Config{Endpoints: []string{endpoint}, Logger: zap.NewNop()})
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()

	read.armed.Store(true)
	called := make(chan error, 1)
	go func() {
		called <- call(longCall{client, ctx, adminpb.NewAdminClient(client.ActiveConnection()), lease})
	}()
	select {
	case <-read.reached:
	case err := <-called:
		close(read.released)
		t.Fatalf("the call ended without a read in %s: %v", function, errors.Join(err, n.Kill()))
	}
	read.wantAwaited(ctx, t, n.Kill) // like a stop whose grace period has passed
}

// wantAwaited checks that a stop waits for the held operation, and ends after it.
func (h *heldIO) wantAwaited(ctx context.Context, t *testing.T, stop func() error) {
	t.Helper()
	stopped := make(chan error, 1)
	go func() { stopped <- stop() }()
	select {
	case err := <-stopped:
		t.Fatalf("the engine was closed during %s: %.80v", h.function, err)
	case <-time.After(200 * time.Millisecond): // On a slow machine this can only miss a fault.
	}
	close(h.released)
	select {
	case err := <-stopped:
		if err != nil {
			t.Error(err)
		}
	case <-ctx.Done():
		t.Error("the stop does not end")
	}
}

// addLearner starts a new member beside a node. stop ends it, whether it is ready or not.
func addLearner(t *testing.T, n *Node, fs vfs.FS) (stop func() error) {
	ctx, cancel := context.WithCancel(deadline.Context(t))
	cfg := Config{Logger: zap.NewNop(), FS: fs}
	cfg.Name = "learner"
	cfg.DataDir = t.TempDir()
	cfg.ListenClientURLs = anyPort
	cfg.ListenPeerURLs = []url.URL{{Scheme: "http", Host: ports.Loopback(t)}}
	cfg.InitialAdvertisePeerURLs = cfg.ListenPeerURLs
	cfg.InitialCluster = n.cfg.InitialCluster + ",learner=" + cfg.ListenPeerURLs[0].String()
	cfg.InitialClusterState = config.ClusterExisting
	client := dial(t, n)
	for { // A new cluster takes members once it has raised its version.
		_, err := client.MemberAddAsLearner(ctx, []string{cfg.ListenPeerURLs[0].String()})
		if err == nil {
			break
		}
		if ctx.Err() != nil {
			t.Fatal(err)
		}
	}
	ended := make(chan error, 1)
	go func() {
		learner, err := Start(ctx, cfg)
		if err == nil {
			<-ctx.Done()
			err = learner.Kill()
		}
		ended <- err
	}()
	return func() error {
		cancel()
		if err := <-ended; !errors.Is(err, context.Canceled) {
			return err
		}
		return nil
	}
}

func TestAStopWaitsForTheSenderOfARaftSnapshot(t *testing.T) {
	t.Parallel()
	read := holdIO(errorfs.OpFileReadAt, "snapshot.(*Source).appendNext")
	n, _ := startCold(t, read.fs())
	read.armed.Store(true)
	stopLearner := addLearner(t, n, vfs.Default)
	deadline.Receive(t, read.reached)
	read.wantAwaited(deadline.Context(t), t, n.Kill)
	if err := stopLearner(); err != nil {
		t.Error(err)
	}
}

func TestAStopWaitsForTheReceiverOfARaftSnapshot(t *testing.T) {
	for _, function := range []string{"snapshot.(*Incoming).addVersion", "snapshot.(*Incoming).writeGroupTable"} {
		t.Run(function, func(t *testing.T) {
			t.Parallel()
			n, _ := startCold(t, vfs.Default)
			defer closeTest(t, n)
			create := holdIO(errorfs.OpCreate, function)
			create.armed.Store(true)
			stopLearner := addLearner(t, n, create.fs())
			deadline.Receive(t, create.reached)
			create.wantAwaited(deadline.Context(t), t, stopLearner)
		})
	}
}
