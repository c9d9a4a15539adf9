package integration

import (
	"context"
	"slices"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"

	"github.com/hawser-kv/hawser/cmd/config"
	"github.com/hawser-kv/hawser/cmd/node"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/tests/support/deadline"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

// lateFeeds is a connection on which no feed begins before released is closed.
type lateFeeds struct {
	grpc.ClientConnInterface
	released chan struct{}
}

func (l lateFeeds) NewStream(ctx context.Context, desc *grpc.StreamDesc, method string, opts ...grpc.CallOption) (grpc.ClientStream, error) {
	if method == rangepb.Ranges_Feeds_FullMethodName {
		select {
		case <-l.released:
		case <-ctx.Done():
		}
	}
	return l.ClientConnInterface.NewStream(ctx, desc, method, opts...)
}

// A node removes history only from its own replicas, so the feeds of other nodes do not hold that up.
func TestPhysicalCompactionDoesNotWaitForFeeds(t *testing.T) {
	t.Parallel()
	released := make(chan struct{})
	c := testcluster.StartCluster(t, 4, testcluster.Options{Configure: func(c *config.Config) { c.Replicas = 3 }, Tune: func(cfg *node.CoreConfig) {
		connect := cfg.Connect
		cfg.Connect = func(core *node.Core) (node.Peers, error) {
			peers, err := connect(core)
			return lateFeedPeers{peers, released}, err
		}
	}})
	n := c.Nodes[slices.IndexFunc(c.Nodes, func(n *testcluster.Node) bool { return n.Inside().Core().Ranges.Readers.Descriptor(1) == nil })]
	client := n.Client()
	watch := client.Watch(t.Context(), "k", clientv3.WithCreatedNotify())
	deadline.Receive(t, watch) // only a watched range has a feed
	put, err := client.Put(t.Context(), "k", "v")
	if err != nil {
		t.Fatal(err)
	}
	must(t)(client.Compact(t.Context(), put.Header.Revision, clientv3.WithCompactPhysical()))
	close(released)
	if r := deadline.Receive(t, watch); len(r.Events) != 1 {
		t.Errorf("the watcher got %v, %v", r.Events, r.Err())
	}
}

// lateFeedPeers gives a node connections with lateFeeds.
type lateFeedPeers struct {
	node.Peers
	released chan struct{}
}

func (p lateFeedPeers) Conn(id uint64) (grpc.ClientConnInterface, error) {
	conn, err := p.Peers.Conn(id)
	return lateFeeds{conn, p.released}, err
}
