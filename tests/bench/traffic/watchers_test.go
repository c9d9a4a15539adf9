package main

import (
	"context"
	"fmt"
	"os"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/hawser-kv/hawser/tests/bench/harness"
	"github.com/hawser-kv/hawser/tests/processes"
)

// Four proxies have 25,000 watchers each, a hundred on each key. Three of them watch the range that
// is written, and get each value from the members once. The fourth gets none.
func TestManyWatchersCostOneEventPerProxy(t *testing.T) {
	if os.Getenv("HAWSER_MANY_MEMBERS") == "" {
		t.Skip("make many-members runs it")
	}
	const keys, watchers = 250, 25_000
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	ctx, cancel := context.WithTimeout(t.Context(), setupLimit)
	defer cancel()
	c, err := harness.Start(ctx, processes.Options{Binary: os.Getenv("HAWSER_BINARY"), Dir: t.TempDir()})
	check(err)
	defer c.Stop()
	check(c.AwaitVersion(ctx))
	check(c.Split(ctx, [][]byte{[]byte("written")}))
	prefixes := []string{"written", "written", "written", "idle"}
	var streams []pb.Watch_WatchClient
	for p, prefix := range prefixes {
		_, err := c.StartProxy(ctx)
		check(err)
		conns, err := c.Connect(c.Proxies[p:], 1)
		check(err)
		stream, err := pb.NewWatchClient(conns[0]).Watch(ctx)
		check(err)
		streams = append(streams, stream)
		for range watchers / keys {
			for i := range keys {
				create := &pb.WatchCreateRequest{Key: fmt.Append(nil, prefix, i)}
				check(stream.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: create}}))
			}
			for range keys {
				if resp, err := stream.Recv(); !resp.GetCreated() || resp.Canceled {
					t.Fatal(resp, err)
				}
			}
		}
	}
	before, err := readCounters(ctx, c.Members)
	check(err)
	for i := range keys {
		put, err := pb.NewKVClient(c.Conns[0]).Put(ctx, &pb.PutRequest{Key: fmt.Append(nil, "written", i), Value: value()})
		check(err)
		for _, stream := range streams[:3] {
			for range watchers / keys {
				if resp, err := stream.Recv(); len(resp.GetEvents()) != 1 || resp.Events[0].Kv.ModRevision != put.Header.Revision {
					t.Fatal(resp, err)
				}
			}
		}
	}
	after, err := readCounters(ctx, c.Members)
	check(err)
	for p, want := range []int{1, 1, 1, 0} {
		copies := after.since(before)[c.Proxies[p].Pid()].bytes / (keys * valueBytes)
		if t.Logf("proxy %d has exchanged %.2f times the values", p, copies); int(copies) != want {
			t.Errorf("want %d and some overhead", want)
		}
	}
}
