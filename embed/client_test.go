package embed_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/peer"

	"github.com/hawser-kv/hawser/embed"
	"github.com/hawser-kv/hawser/embed/embedtest"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/tests/support/deadline"
)

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

func listening(c *embed.Config) { c.Flags = append(c.Flags, "--listen-client-urls=http://127.0.0.1:0") }

func connect(t *testing.T, cfg clientv3.Config, user string) *clientv3.Client {
	cfg.Username, cfg.Password, cfg.Logger = user, user, zap.NewNop()
	c := must(clientv3.New(cfg))
	t.Cleanup(func() { c.Close() })
	return c
}

func TestDirectCallsEqualThoseOverASocket(t *testing.T) {
	s, ctx := embedtest.Start(t, listening), deadline.Context(t)
	direct, socket := s.Client(), connect(t, clientv3.Config{Endpoints: []string{s.ClientAddr()}}, "")
	var p peer.Peer
	must(pb.NewKVClient(direct.ActiveConnection()).Range(ctx, &pb.RangeRequest{Key: []byte("k")}, grpc.Peer(&p)))
	if p.LocalAddr != nil {
		t.Fatalf("the call used a connection from %v", p.LocalAddr)
	}
	for i := range 6 {
		must(direct.Put(ctx, fmt.Sprint("large", i), strings.Repeat(fmt.Sprint(i), 1<<20)))
	}
	cancelled, cancel := context.WithCancel(ctx)
	cancel()
	do := func(ctx context.Context, op clientv3.Op) func(*clientv3.Client) string {
		return func(c *clientv3.Client) string {
			resp, err := c.Do(ctx, op)
			text := fmt.Sprintf("%T %[1]v", err)
			for _, kv := range (*pb.RangeResponse)(resp.Get()).GetKvs() {
				text += string(kv.Key) + string(kv.Value)
			}
			return text
		}
	}
	for name, call := range map[string]func(*clientv3.Client) string{
		"list":              do(ctx, clientv3.OpGet("large", clientv3.WithPrefix())),
		"no key":            do(ctx, clientv3.OpPut("", "")),
		"future":            do(ctx, clientv3.OpGet("k", clientv3.WithRev(1000))),
		"cancelled":         do(cancelled, clientv3.OpPut("k", "")),
		"near the limit":    do(ctx, clientv3.OpPut("k", strings.Repeat("x", 1536<<10-10))),
		"too large":         do(ctx, clientv3.OpPut("k", strings.Repeat("x", 1600<<10))),
		"too large to send": do(ctx, clientv3.OpPut("k", strings.Repeat("x", 3<<20))),
		"too large to receive": func(c *clientv3.Client) string {
			_, err := pb.NewKVClient(c.ActiveConnection()).Range(ctx, &pb.RangeRequest{Key: []byte("large0")}, grpc.MaxCallRecvMsgSize(100))
			return fmt.Sprint(err)
		},
	} {
		if got, want := call(direct), call(socket); got != want {
			t.Errorf("%s: got %.200s, want %.200s", name, got, want)
		}
	}
	// Together these exceed the memory for responses, so each must release its part.
	for range 20 {
		must(direct.Get(ctx, "large", clientv3.WithPrefix()))
	}
}

func TestTheClientFollowsARaisedRequestLimit(t *testing.T) {
	c, ctx := embedtest.Start(t, func(c *embed.Config) { c.MaxRequestBytes = 6 << 20 }).Client(), deadline.Context(t)
	value := strings.Repeat("x", 5<<20)
	put := must(c.Put(ctx, "k", value))
	if got := deadline.Receive(t, c.Watch(ctx, "k", clientv3.WithRev(put.Header.Revision))); string(got.Events[0].Kv.Value) != value {
		t.Error("the event has another value")
	}
}

func TestCallerAndServerShareNoBuffer(t *testing.T) {
	kv, ctx := pb.NewKVClient(embedtest.Start(t).Client().ActiveConnection()), deadline.Context(t)
	for _, size := range []int{8, 4 << 10, 1 << 20} {
		want := strings.Repeat("v", size)
		put := &pb.PutRequest{Key: []byte("k"), Value: []byte(want)}
		must(kv.Put(ctx, put))
		clear(put.Key)
		clear(put.Value)
		for range 2 {
			got := must(kv.Range(ctx, &pb.RangeRequest{Key: []byte("k")})).Kvs[0]
			if string(got.Key) != "k" || string(got.Value) != want {
				t.Fatalf("%d bytes: got %q=%.20q", size, got.Key, got.Value)
			}
			clear(got.Key)
			clear(got.Value)
		}
	}
}

func TestAuthTenantsAndAuditApplyInProcess(t *testing.T) {
	audit := filepath.Join(t.TempDir(), "audit")
	s, ctx := embedtest.Start(t, func(c *embed.Config) { c.Flags = append(c.Flags, "--audit-log-path", audit) }), deadline.Context(t)
	c := s.Client()
	must(c.UserAdd(ctx, "root", "root"))
	must(c.UserAdd(ctx, "a", "a"))
	must(c.UserGrantRole(ctx, "root", "root"))
	must(c.AuthEnable(ctx))
	root := connect(t, s.ClientConfig(), "root")
	must(adminpb.NewTenantsClient(root.ActiveConnection()).CreateTenant(ctx, &adminpb.CreateTenantRequest{Name: "a", Prefix: []byte("/a/"), Users: []string{"a"}}))
	must(connect(t, s.ClientConfig(), "a").Put(ctx, "1", ""))
	token := metadata.Pairs("token", must(c.Authenticate(ctx, "a", "a")).Token)
	must(c.Put(metadata.NewOutgoingContext(ctx, token), "direct", ""))
	if got := must(root.Get(ctx, "/a/", clientv3.WithPrefix())); got.Count != 2 {
		t.Errorf("the tenant has %v", got.Kvs)
	}
	// The second context is that of a gRPC handler of the program, with its own client's token.
	for _, ctx := range []context.Context{ctx, metadata.NewIncomingContext(ctx, token)} {
		if _, err := c.Get(ctx, "1"); !errors.Is(err, rpctypes.ErrUserEmpty) {
			t.Errorf("without credentials: %v", err)
		}
	}
	must(0, s.Close())
	if text := string(must(os.ReadFile(audit))); !strings.Contains(text, "direct") || !strings.Contains(text, `"embedded"`) || strings.Contains(text, "gateway") {
		t.Errorf("audit log:\n%s", text)
	}
}

func TestMaintenanceCallsReachTheServerThatTheyName(t *testing.T) {
	c, ctx := embedtest.Start(t).Client(), deadline.Context(t)
	id := must(c.Put(ctx, "k", "v")).Header.MemberId
	for _, endpoint := range []string{c.Endpoints()[0], ""} {
		must(c.Defragment(ctx, endpoint))
		must(c.HashKV(ctx, endpoint, 0))
		if got := must(c.Status(ctx, endpoint)); got.Header.MemberId != id {
			t.Errorf("%q: %v", endpoint, got)
		}
	}
	if must(io.Copy(io.Discard, must(c.SnapshotWithVersion(ctx)).Snapshot)) == 0 {
		t.Error("the snapshot is empty")
	}
	other := embedtest.Start(t, listening)
	if must(c.Status(ctx, other.ClientAddr())).Header.MemberId == id {
		t.Error("the status is not that of the other server")
	}
	c.SetEndpoints(other.ClientAddr())
	eventually(t, func() string {
		if must(c.Get(ctx, "k")).Count != 0 {
			return "the client has not moved"
		}
		return ""
	})
}

func TestAClosedClientIsReplacedUntilTheServerCloses(t *testing.T) {
	s, ctx := embedtest.Start(t), deadline.Context(t)
	first := s.Client()
	first.Close()
	if _, err := first.Put(ctx, "k", ""); err == nil {
		t.Error("a closed client wrote")
	}
	must(s.Client().Put(ctx, "k", ""))
	must(0, s.Close())
	if _, err := s.Client().Get(ctx, "k"); !clientv3.IsConnCanceled(err) {
		t.Errorf("after Close: %v", err)
	}
}

func TestAClusterSharesLocksAndNeedsAQuorum(t *testing.T) {
	servers, ctx := embedtest.StartCluster(t, 3), deadline.Context(t)
	holder, waiter := must(concurrency.NewSession(servers[0].Client())), must(concurrency.NewSession(servers[1].Client()))
	must(0, concurrency.NewMutex(holder, "lock").Lock(ctx))
	second := concurrency.NewMutex(waiter, "lock")
	if err := second.TryLock(ctx); !errors.Is(err, concurrency.ErrLocked) {
		t.Fatal(err)
	}
	locked := make(chan error, 1)
	go func() { locked <- second.Lock(ctx) }()
	must(0, holder.Close())
	must(0, deadline.Receive(t, locked))

	must(0, servers[0].Close())
	must(concurrency.NewSTM(servers[2].Client(), func(stm concurrency.STM) error {
		stm.Put("k", stm.Get("k")+"v")
		return nil
	}))
	must(0, servers[1].Close())
	short, cancel := context.WithTimeout(ctx, 50*time.Millisecond)
	defer cancel()
	if _, err := servers[2].Client().Put(short, "k", ""); !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("without a quorum: %v", err)
	}
}

func TestSyncKeepsTheEndpointOfAServerWithoutURLs(t *testing.T) {
	s, ctx := embedtest.Start(t), deadline.Context(t)
	for _, c := range []*clientv3.Client{s.Client(), connect(t, s.ClientConfig(), "")} {
		if must(0, c.Sync(ctx)); len(c.Endpoints()) != 1 {
			t.Fatalf("endpoints %q", c.Endpoints())
		}
		must(c.Put(ctx, "k", "v"))
		must(c.Status(ctx, must(c.MemberList(ctx)).Members[0].ClientURLs[0]))
	}
}
