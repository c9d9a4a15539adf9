package node

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/hawser-kv/hawser/proto/placementpb"
)

// nodeLoads are the loads of nodes, by their ids.
type nodeLoads = map[uint64]*placementpb.NodeLoad

// NodeLoad says how busy this node is.
func (c *Core) NodeLoad() *placementpb.NodeLoad {
	used, _ := c.Size()
	free, _ := c.engine.FreeBytes() // 0: not known
	behind, lagging := c.catchUp.Lagging()
	return &placementpb.NodeLoad{
		CatchingUp: behind, LaggingRanges: lagging,
		Leads: c.Ranges.Leads(), DiskUsed: uint64(used), DiskFree: free, Leaving: c.Ranges.Leaders.Leaving() || unfitToLead(c),
		MaxVersion: uint32(c.cfg.MaxVersion), StoredVersion: c.engine.ClusterVersion(),
	}
}

// Load implements placementpb.NodesServer.
func (s nodesServer) Load(_ context.Context, r *placementpb.LoadRequest) (*placementpb.NodeLoad, error) {
	if r.ClusterId != s.core.ClusterID {
		return nil, status.Errorf(codes.FailedPrecondition, "this node is of cluster %x, not of %x", s.core.ClusterID, r.ClusterId)
	}
	return s.core.NodeLoad(), nil
}

// NodeLoads asks all nodes how busy they are. It returns what those say that answer before ctx
// ends, by their ids.
func (c *Core) NodeLoads(ctx context.Context) map[uint64]*placementpb.NodeLoad {
	answered := make(chan nodeLoads, 1)
	cancel := c.askLoads(awaitFor, func(loads nodeLoads) { answered <- loads })
	defer context.AfterFunc(ctx, cancel)()
	return <-answered
}

// askLoads is NodeLoads without blocking. done runs once, when every node has answered or failed.
// After timeout or cancel, those that have not answered fail.
func (c *Core) askLoads(timeout time.Duration, done func(nodeLoads)) (cancel func()) {
	var mu sync.Mutex
	loads, waiting := nodeLoads{}, 1
	answered := func(node uint64, load *placementpb.NodeLoad, err error) {
		mu.Lock()
		if err == nil {
			loads[node] = load
		}
		waiting--
		last := waiting == 0
		mu.Unlock()
		if last {
			done(loads)
		}
	}
	others := slices.DeleteFunc(slices.Clone(c.Members.Known()), func(n *placementpb.Node) bool { return n.NodeId == c.NodeID })
	waiting += len(others)
	cancels := make([]func(), len(others))
	for i, n := range others {
		load := &placementpb.NodeLoad{}
		cancels[i] = c.Cluster.Ranges.Call(n.NodeId, placementpb.Nodes_Load_FullMethodName, &placementpb.LoadRequest{ClusterId: c.ClusterID},
			load, timeout, func(err error) { answered(n.NodeId, load, err) })
	}
	if c.diskless() {
		answered(c.NodeID, nil, errors.ErrUnsupported)
	} else {
		answered(c.NodeID, c.NodeLoad(), nil)
	}
	return func() {
		for _, cancel := range cancels {
			cancel()
		}
	}
}
