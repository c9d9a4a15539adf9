package node

import (
	"context"
	"sync"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/hawser-kv/hawser/proto/placementpb"
)

// nodeLoad says how busy this node is.
func (c *Core) nodeLoad() *placementpb.NodeLoad {
	used, _ := c.Size()
	free, _ := c.freeBytes() // 0: not known
	return &placementpb.NodeLoad{
		Leads: c.Ranges.Leads(), DiskUsed: uint64(used), DiskFree: free, Leaving: c.Ranges.Leaders.Leaving() || unfitToLead(c),
		MaxVersion: uint32(c.cfg.MaxVersion), StoredVersion: c.engine.ClusterVersion(),
	}
}

// Load implements placementpb.NodesServer.
func (s nodesServer) Load(_ context.Context, r *placementpb.LoadRequest) (*placementpb.NodeLoad, error) {
	if r.ClusterId != s.core.ClusterID {
		return nil, status.Errorf(codes.FailedPrecondition, "this node is of cluster %x, not of %x", s.core.ClusterID, r.ClusterId)
	}
	return s.core.nodeLoad(), nil
}

// NodeLoads asks all nodes how busy they are. It returns what those say that answer before ctx
// ends, by their ids.
func (c *Core) NodeLoads(ctx context.Context) map[uint64]*placementpb.NodeLoad {
	loads := map[uint64]*placementpb.NodeLoad{c.NodeID: c.nodeLoad()}
	var mu sync.Mutex
	var asking sync.WaitGroup
	for _, n := range c.Members.Known() {
		if n.NodeId == c.NodeID {
			continue
		}
		conn, err := c.Cluster.conn(n.NodeId)
		if err != nil {
			continue
		}
		asking.Go(func() {
			// A node to which there is no connection fails at once.
			load, err := placementpb.NewNodesClient(conn).Load(ctx, &placementpb.LoadRequest{ClusterId: c.ClusterID})
			if err != nil {
				return
			}
			mu.Lock()
			defer mu.Unlock()
			loads[n.NodeId] = load
		})
	}
	asking.Wait()
	return loads
}
