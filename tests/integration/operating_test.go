package integration

import (
	"context"
	"encoding/json"
	"strings"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/hawser-kv/hawser/proxy"
	"github.com/hawser-kv/hawser/tests/support/deadline"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

func TestStopWithWatcherThatDoesNotRead(t *testing.T) {
	n := testcluster.Start(t, testcluster.Options{
		TuneServer: func(cfg *proxy.Config) { cfg.RequestTimeout = 200 * time.Millisecond },
	})
	conn, err := grpc.NewClient(n.Inside().ClientAddr(), grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithInitialWindowSize(64*kib))
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	stream, err := pb.NewWatchClient(conn).Watch(deadline.Context(t))
	if err != nil {
		t.Fatal(err)
	}
	if err := stream.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: &pb.WatchCreateRequest{Key: []byte("k")}}}); err != nil {
		t.Fatal(err)
	}
	if _, err := stream.Recv(); err != nil {
		t.Fatal(err)
	}
	client := n.Client()
	for range 8 {
		if _, err := client.Put(t.Context(), "k", strings.Repeat("v", 256*kib)); err != nil {
			t.Fatal(err)
		}
	}
	ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
	defer cancel()
	if err := n.Inside().Close(ctx); err != nil {
		t.Errorf("stop: %v", err)
	}
}

func TestDebugVars(t *testing.T) {
	t.Parallel()
	n := testcluster.Start(t, testcluster.Options{})
	status, body := probe(t, "tcp", n.Inside().ClientAddr(), "GET", "/debug/vars", "")
	var vars struct {
		Cmdline  []string
		Memstats struct{ HeapAlloc uint64 }
		Raft     struct{ ID, Lead string } `json:"raft.status"`
	}
	if err := json.Unmarshal([]byte(body), &vars); status != 200 || err != nil {
		t.Fatalf("%d %s: %v", status, body, err)
	}
	if len(vars.Cmdline) == 0 || vars.Memstats.HeapAlloc == 0 || vars.Raft.ID == "" || vars.Raft.Lead != vars.Raft.ID {
		t.Errorf("got %+v, want a command line, a heap, and the node as its own leader", vars)
	}
}
