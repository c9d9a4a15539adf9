package traffic

import (
	"context"
	"fmt"
	"os"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/hawser-kv/hawser/tests/bench/harness"
	"github.com/hawser-kv/hawser/tests/support/processes"
)

// Four proxies have 25,000 watchers each, a hundred on each key. Three of them watch the range that
// is written, and get each value from the members once. The fourth gets none.
func TestManyWatchersCostOneEventPerProxy(t *testing.T) {
	if os.Getenv("HAWSER_MANY_MEMBERS") == "" {
		t.Skip("make many-members runs it")
	}
	const keys, clients = 250, 100
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
	defer cancel()
	c, err := harness.Start(ctx, processes.Options{Binary: os.Getenv("HAWSER_BINARY"), Dir: t.TempDir()})
	check(err)
	defer c.Stop()
	check(c.AwaitVersion(ctx))
	check(c.Split(ctx, [][]byte{[]byte("written")}))
	prefixes := []string{"written", "written", "written", "idle"}
	for range prefixes {
		_, err := c.StartProxy(ctx)
		check(err)
	}
	conns, err := c.Connect(c.Proxies, len(prefixes))
	check(err)
	streams := make([]pb.Watch_WatchClient, len(prefixes)*clients)
	check(harness.Together(ctx, len(streams), func(_ context.Context, s int) (err error) {
		if streams[s], err = pb.NewWatchClient(conns[s/clients]).Watch(ctx); err != nil {
			return err
		}
		for i := range keys {
			create := &pb.WatchCreateRequest{Key: fmt.Append(nil, prefixes[s/clients], i)}
			_ = streams[s].Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: create}}) // Recv reports a failure
			if resp, err := streams[s].Recv(); !resp.GetCreated() || resp.Canceled {
				return fmt.Errorf("no watcher: %v, %v", resp, err)
			}
		}
		return nil
	}))
	before, err := harness.ReadSockets(ctx, c.Members)
	check(err)
	for i := range keys {
		put, err := pb.NewKVClient(c.Conns[0]).Put(ctx, &pb.PutRequest{Key: fmt.Append(nil, "written", i), Value: harness.Value(valueBytes)})
		check(err)
		for _, stream := range streams[:3*clients] {
			if resp, err := stream.Recv(); len(resp.GetEvents()) != 1 || resp.Events[0].Kv.ModRevision != put.Header.Revision {
				t.Fatal(resp, err)
			}
		}
	}
	after, err := harness.ReadSockets(ctx, c.Members)
	check(err)
	for p, want := range []int{1, 1, 1, 0} {
		copies := after.Since(before)[c.Proxies[p].Pid()].Bytes / (keys * valueBytes)
		if t.Logf("proxy %d has exchanged %.2f times the values", p, copies); int(copies) != want {
			t.Errorf("want %d and some overhead", want)
		}
	}
}
