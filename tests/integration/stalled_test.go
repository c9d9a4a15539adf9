package integration

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/hawser-kv/hawser/cmd/config"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/tests/support/deadline"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

func quickElections(cfg *config.Config) { cfg.ElectionTimeout = time.Second }

// bounded returns a context for steps that must not wait for other nodes.
func bounded(t *testing.T) context.Context {
	ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
	t.Cleanup(cancel)
	return ctx
}

// createdWatch returns a watch once the server has created it.
func createdWatch(ctx context.Context, t *testing.T, c *clientv3.Client, key string, opts ...clientv3.OpOption) clientv3.WatchChan {
	t.Helper()
	w := c.Watch(ctx, key, append(opts, clientv3.WithCreatedNotify())...)
	if resp := deadline.Receive(t, w); !resp.Created || resp.Err() != nil {
		t.Fatalf("the watch on %q was not created: %v", key, resp.Err())
	}
	return w
}

func wantEvent(t *testing.T, w clientv3.WatchChan, value string) {
	t.Helper()
	if resp := deadline.Receive(t, w); len(resp.Events) == 0 || string(resp.Events[0].Kv.Value) != value {
		t.Errorf("watch: %v, %v; want the value %q", resp.Events, resp.Err(), value)
	}
}

func TestSurvivorAnswersFromLocalState(t *testing.T) {
	t.Parallel()
	c := testcluster.StartCluster(t, 3, testcluster.Options{Configure: quickElections})
	survivor := c.Leader()
	client := survivor.Client()
	lease, err := client.Grant(t.Context(), 3600)
	if err != nil {
		t.Fatal(err)
	}
	put, err := client.Put(t.Context(), "k", "before")
	if err != nil {
		t.Fatal(err)
	}
	endpoint := survivor.Inside().ClientAddr()
	before, err := client.HashKV(t.Context(), endpoint, 0)
	if err != nil {
		t.Fatal(err)
	}
	others := killOthers(c, survivor)

	ctx := bounded(t)
	wantEvent(t, createdWatch(ctx, t, client, "k", clientv3.WithRev(put.Header.Revision)), "before")
	fromNow := createdWatch(t.Context(), t, client, "k")
	if after, err := client.HashKV(ctx, endpoint, 0); err != nil || after.Hash != before.Hash {
		t.Errorf("HashKV: %v, %v; want %d", after, err, before.Hash)
	}
	if list, err := client.Leases(ctx); err != nil || len(list.Leases) != 1 || list.Leases[0].ID != lease.ID {
		t.Errorf("leases: %v, %v; want %x", list, err, lease.ID)
	}

	others.Each((*testcluster.Node).Restart)
	testcluster.Wait(t, func() string { return "a put" }, func() bool {
		_, err := client.Put(t.Context(), "k", "after")
		return err == nil
	})
	wantEvent(t, fromNow, "after")
}

// A node that has no replica and no vote is alive by itself, and notices that the sequencer
// is gone.
func TestNodeWithoutVoteLosesItsLeader(t *testing.T) {
	t.Parallel()
	c := testcluster.StartCluster(t, 6, testcluster.Options{Configure: quickElections})
	last := c.Nodes[0]
	for _, n := range c.Nodes {
		if n.Inside().Core().NodeID > last.Inside().Core().NodeID {
			last = n
		}
	}
	w := createdWatch(clientv3.WithRequireLeader(bounded(t)), t, last.Client(), "k")
	killOthers(c, last)
	if resp := deadline.Receive(t, w); !errors.Is(resp.Err(), rpctypes.ErrNoLeader) {
		t.Errorf("the watch ended with %v, want %v", resp.Err(), rpctypes.ErrNoLeader)
	}
	for path, want := range map[string]int{"/livez": 200, "/health?serializable=true": 200, "/readyz": 503} {
		if got, body := probe(t, "tcp", last.Inside().ClientAddr(), "GET", path, ""); got != want {
			t.Errorf("%s: %d %s, want %d", path, got, body, want)
		}
	}
}

// A range that holds the frontier back ends the require-leader streams that watch it, and no
// others. The node is ready again when the range catches up.
func TestStalledRangeEndsTheStreamsItStalls(t *testing.T) {
	t.Parallel()
	c := testcluster.StartCluster(t, 3, testcluster.Options{Configure: quickElections, Splits: []string{"m"}})
	n := c.Nodes[0]
	client, core := n.Client(), n.Inside().Core()
	ctx := bounded(t)
	stalled := createdWatch(clientv3.WithRequireLeader(ctx), t, client, "z")
	patient := createdWatch(ctx, t, client, "z")
	elsewhere := createdWatch(clientv3.WithRequireLeader(ctx), t, n.Client(), "a")

	// The node is told of a write that its range has not delivered.
	revision, compacted := core.Frontier.Revision()
	core.Frontier.Cut(&placementpb.Cut{Revision: revision, Compacted: compacted, Marks: []*placementpb.Mark{
		{RangeId: core.Router.Directory().Lookup([]byte("z")).RangeId, Revision: revision + 1},
	}})
	if resp := deadline.Receive(t, stalled); !errors.Is(resp.Err(), rpctypes.ErrNoLeader) {
		t.Fatalf("the watch ended with %v, want %v", resp.Err(), rpctypes.ErrNoLeader)
	}
	address := n.Inside().ClientAddr()
	if got, body := probe(t, "tcp", address, "GET", "/readyz", ""); got != 503 || !strings.Contains(body, "watches") {
		t.Errorf("/readyz: %d %s, want 503 because of watches", got, body)
	}

	for _, key := range []string{"z", "a"} {
		if _, err := client.Put(ctx, key, "v"); err != nil {
			t.Fatal(err)
		}
	}
	wantEvent(t, patient, "v")
	wantEvent(t, elsewhere, "v")
	if got, body := probe(t, "tcp", address, "GET", "/readyz", ""); got != 200 {
		t.Errorf("/readyz after the range has caught up: %d %s", got, body)
	}
}

// killOthers kills all nodes but one, and returns those that it killed.
func killOthers(c *testcluster.Cluster, survivor *testcluster.Node) *testcluster.Cluster {
	others := &testcluster.Cluster{}
	for _, n := range c.Nodes {
		if n != survivor {
			others.Nodes = append(others.Nodes, n)
		}
	}
	others.Each((*testcluster.Node).Kill)
	return others
}
