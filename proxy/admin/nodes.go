package admin

import (
	"context"

	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proxy/inspect"
)

// nodeService lists the members and the standalone proxies, and removes the latter.
type nodeService struct {
	access    Access
	router    directorySource
	cluster   loadSource
	members   memberList
	planner   *plannerClient
	inspector *inspect.Inspector
}

// ListNodes returns the nodes of the cluster. It asks no sequencer: it is for finding out
// why there is none, too.
func (s *nodeService) ListNodes(ctx context.Context, _ *adminpb.ListNodesRequest) (*adminpb.ListNodesResponse, error) {
	if _, err := checkViewer(ctx, s.access); err != nil {
		return nil, err
	}
	var replicas map[uint64]uint64
	if d := s.router.Directory(); d != nil {
		replicas = replicaCounts(d.All())
	}
	proxies := askProxies(ctx, s.inspector)
	loads := askLoads(ctx, s.cluster)
	resp := &adminpb.ListNodesResponse{Proxies: <-proxies}
	for _, m := range s.members.List().GetNodes() {
		load := loads[m.NodeId]
		n := &adminpb.NodeInfo{
			NodeId: m.NodeId, Name: m.Name, PeerUrls: m.PeerUrls, ClientUrls: m.ClientUrls, Version: m.Version,
			Replicas: replicas[m.NodeId], Zone: m.Zone, Role: roleWord(m.Role), Draining: m.Draining, Labels: placementpb.FormatLabels(m.AllLabels()),
			Alive: load != nil, Leaders: uint64(len(load.GetLeads())), DiskUsed: load.GetDiskUsed(), DiskFree: load.GetDiskFree(),
		}
		if load != nil {
			n.DiskGrowth = load.DiskGrowth
		}
		resp.Nodes = append(resp.Nodes, n)
	}
	return resp, nil
}
