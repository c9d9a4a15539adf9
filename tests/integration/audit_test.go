package integration

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc/metadata"

	"github.com/hawser-kv/hawser/cmd/config"
	"github.com/hawser-kv/hawser/proto/lockpb"
	"github.com/hawser-kv/hawser/proxy"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

// auditTrail returns a summary of each record of an audit log, and the whole file.
func auditTrail(t *testing.T, path string) (summaries []string, content string) {
	t.Helper()
	raw, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	for line := range strings.Lines(string(raw)) {
		var r struct {
			Event, User, Remote, Via, Call, Result string
			Keys                                   []struct{ Op, Key string }
			Request                                map[string]any
		}
		if err := json.Unmarshal([]byte(line), &r); err != nil {
			t.Fatalf("%v: %s", err, line)
		}
		if r.Call != "" && !strings.HasPrefix(r.Remote, "127.0.0.1:") {
			t.Errorf("not from this test: %s", line)
		}
		_, method, _ := strings.Cut(r.Call, "/")
		summary := fmt.Sprint(r.Event, " ", r.User, " ", r.Via, " ", method, " ", r.Keys, " ", r.Request, " ", r.Result)
		summaries = append(summaries, strings.Join(strings.Fields(strings.NewReplacer("map[]", "", "[]", "").Replace(summary)), " "))
	}
	return summaries, string(raw)
}

// succeeds returns a function that ends the test if a call fails.
func succeeds(t *testing.T) func(any, error) {
	return func(_ any, err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
}

func TestAuditLogSaysWhoDidWhat(t *testing.T) {
	path := filepath.Join(t.TempDir(), "audit.log")
	n := testcluster.Start(t, testcluster.Options{Configure: func(c *config.Config) { c.Audit.Path, c.BcryptCost = path, 4 }})
	c, ok := n.Client(), succeeds(t)
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	conn := c.ActiveConnection()
	kv, auth := pb.NewKVClient(conn), pb.NewAuthClient(conn)
	login := func(user string) (context.Context, string) {
		resp, err := auth.Authenticate(ctx, &pb.AuthenticateRequest{Name: user, Password: "SECRET"})
		ok(nil, err)
		return metadata.AppendToOutgoingContext(ctx, rpctypes.TokenFieldNameGRPC, resp.Token), resp.Token
	}
	post := func(path, token, body string) {
		req, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://"+n.Inside().ClientAddr()+path, strings.NewReader(body))
		ok(nil, err)
		req.Close = true
		req.Header.Set("Authorization", token)
		req.Header.Set("X-Forwarded-For", "claimed")
		req.Header.Set("Grpc-Metadata-Hawser-Gateway-Client-Bin", "Y2xhaW1lZA==")
		resp, err := http.DefaultClient.Do(req)
		ok(nil, err)
		ok(io.Copy(io.Discard, resp.Body))
		ok(nil, resp.Body.Close())
	}

	ok(c.UserAdd(ctx, "root", "SECRET"))
	ok(c.UserGrantRole(ctx, "root", "root"))
	ok(c.UserAdd(ctx, "eve\n", "SECRET"))
	ok(c.AuthEnable(ctx))
	root, token := login("root")
	eve, _ := login("eve\n")
	written, err := kv.Put(root, &pb.PutRequest{Key: []byte("k\xff"), Value: []byte("SECRET")})
	ok(nil, err)
	ok(kv.Range(root, &pb.RangeRequest{Key: []byte("allowed")}))
	if _, err := kv.Range(eve, &pb.RangeRequest{Key: []byte("k")}); err == nil {
		t.Error("a user without a role has read")
	}
	watch, err := pb.NewWatchClient(conn).Watch(eve)
	ok(nil, err)
	ok(nil, watch.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: &pb.WatchCreateRequest{Key: []byte("w")}}}))
	ok(watch.Recv())
	ok(pb.NewLeaseClient(conn).LeaseGrant(root, &pb.LeaseGrantRequest{ID: 0xab, TTL: 600}))
	ok(lockpb.NewLockClient(conn).Lock(root, &lockpb.LockRequest{Name: []byte("l"), Lease: 0xab}))
	post("/v3/kv/deleterange", token, `{"key": "Zw=="}`)
	post("/ui/api/Authenticate", "", `{"name": "root", "password": "SECRET, but wrong"}`)
	snapshot, err := pb.NewMaintenanceClient(conn).Snapshot(root, &pb.SnapshotRequest{})
	for err == nil {
		_, err = snapshot.Recv()
	}
	ok(auth.AuthDisable(root, &pb.AuthDisableRequest{}))
	n.Close()

	got, content := auditTrail(t, path)
	want := []string{
		"start",
		"call UserAdd map[name:root] ok", "call UserGrantRole map[role:root user:root] ok", `call UserAdd map[name:eve\n] ok`, "call AuthEnable ok",
		"call Authenticate map[name:root] ok", `call Authenticate map[name:eve\n] ok`,
		`call root Put [{put k\xff}] ok`, `call eve\n Range [{get k}] denied`, `call eve\n Watch [{watch w}] denied`,
		"call root LeaseGrant map[ID:ab TTL:600] ok", "step root Lock [{put l/ab} {compare l/ab} {get l/}] ok", "call root Lock [{put l/ab}] map[lease:ab name:l] ok",
		"call root gateway DeleteRange [{delete g}] ok", "call console Authenticate map[name:root] denied",
		"open root Snapshot", "call root Snapshot ok", "call root AuthDisable ok",
		"stop",
	}
	if !slices.Equal(got, want) {
		t.Errorf("records:\n%s\nwant:\n%s", strings.Join(got, "\n"), strings.Join(want, "\n"))
	}
	if strings.Contains(content, "SECRET") || strings.Contains(content, token) || !strings.Contains(content, fmt.Sprintf(`xff"}],"revision":%d,`, written.Header.Revision)) {
		t.Errorf("a secret, or no revision:\n%s", content)
	}
}

func TestAProxyAuditsReadsAndWatches(t *testing.T) {
	path := filepath.Join(t.TempDir(), "audit.log")
	cluster := testcluster.StartCluster(t, 1, testcluster.Options{Configure: func(c *config.Config) { c.AcceptProxies = true }})
	p := testcluster.StartProxy(t, testcluster.Options{Configure: func(c *config.Config) { c.Audit.Path, c.Audit.Reads = path, true }}, cluster.PeerURL(0))
	c, ok := p.Client(), succeeds(t)
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	ok(c.Put(ctx, "k", "v"))
	ok(c.Get(ctx, "k"))
	if created := <-c.Watch(ctx, "k", clientv3.WithCreatedNotify()); !created.Created {
		t.Fatalf("no watcher: %v", created.Err())
	}
	ok(nil, p.Close(ctx))
	got, _ := auditTrail(t, path)
	for _, want := range []string{"call Put [{put k}] ok", "call Range [{get k}] ok", "open Watch", "call Watch [{watch k}] ok", "stop"} {
		if !slices.Contains(got, want) {
			t.Errorf("no record %q in %q", want, got)
		}
	}
}

func TestAStalledAuditDiskHoldsNeitherCallsNorShutdown(t *testing.T) {
	t.Parallel()
	unread, stalled := io.Pipe()
	defer unread.Close()
	n := testcluster.Start(t, testcluster.Options{TuneServer: func(c *proxy.Config) {
		c.Audit.Open = func() (io.WriteCloser, error) { return stalled, nil }
	}})
	c := n.Client()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	succeeds(t)(c.Put(ctx, "k", "v"))
	succeeds(t)(nil, n.Inside().Close(ctx))
}
