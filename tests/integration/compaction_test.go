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
	"github.com/hawser-kv/hawser/tests/deadline"
	"github.com/hawser-kv/hawser/tests/testcluster"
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

// TestPhysicalCompactionEndsWhenFeedsCatchUp: on a node without replicas a compaction waits for
// the feeds of other nodes. They may arrive after the last cut, in a cluster that is idle since.
func TestPhysicalCompactionEndsWhenFeedsCatchUp(t *testing.T) {
	t.Parallel()
	released := make(chan struct{})
	c := testcluster.StartCluster(t, 4, testcluster.Options{Configure: func(c *config.Config) { c.Replicas = 3 }, Tune: func(cfg *node.CoreConfig) {
		connect := cfg.Connect
		cfg.Connect = func(core *node.Core) (*node.Peers, error) {
			peers, err := connect(core)
			if err != nil {
				return nil, err
			}
			direct := peers.Conn
			peers.Conn = func(id uint64) (grpc.ClientConnInterface, error) {
				conn, err := direct(id)
				return lateFeeds{conn, released}, err
			}
			return peers, nil
		}
	}})
	n := c.Nodes[slices.IndexFunc(c.Nodes, func(n *testcluster.Node) bool { return n.Inside().Core().Ranges.Readers.Descriptor(1) == nil })]
	client, compactor := n.Client(), n.Inside().Core().Compactor
	deadline.Receive(t, client.Watch(t.Context(), "k", clientv3.WithCreatedNotify())) // only a watched range has a feed
	put, err := client.Put(t.Context(), "k", "v")
	if err != nil {
		t.Fatal(err)
	}
	ended := make(chan error, 1)
	go func() {
		_, err := client.Compact(t.Context(), put.Header.Revision, clientv3.WithCompactPhysical())
		ended <- err
	}()
	testcluster.Wait(t, func() string { return "a compaction that waits" }, func() bool { return compactor.Waiting() && compactor.Awaited() })
	close(released)
	testcluster.Wait(t, func() string { return "the end of the compaction" }, func() bool { return len(ended) > 0 })
	if err := deadline.Receive(t, ended); err != nil {
		t.Error(err)
	}
}
