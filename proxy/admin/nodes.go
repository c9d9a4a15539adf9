package admin

import (
	"cmp"
	"context"

	"github.com/hawser-kv/hawser/proto/adminpb"
)

// ListNodes returns the nodes of the cluster. It asks no sequencer: it is for finding out
// why there is none, too.
func (s *Service) ListNodes(ctx context.Context, _ *adminpb.ListNodesRequest) (*adminpb.ListNodesResponse, error) {
	if _, err := s.checkViewer(ctx); err != nil {
		return nil, err
	}
	var replicas map[uint64]uint64
	if d := s.Router.Directory(); d != nil {
		replicas = replicaCounts(d.All())
	}
	loads := s.loads(ctx)
	resp := &adminpb.ListNodesResponse{}
	for _, m := range s.Members.List().GetNodes() {
		load := loads[m.NodeId]
		resp.Nodes = append(resp.Nodes, &adminpb.NodeInfo{
			NodeId: m.NodeId, Name: m.Name, PeerUrls: m.PeerUrls, ClientUrls: m.ClientUrls, Version: m.Version,
			Replicas: replicas[m.NodeId], Zone: m.Zone, Role: roleWord(m.Role), Draining: m.Draining,
			Alive: load != nil, Leaders: uint64(len(load.GetLeads())), DiskUsed: load.GetDiskUsed(), DiskFree: load.GetDiskFree(),
		})
	}
	return resp, nil
}

// ServerInfo says what the server is. A tenant's user learns only what its backups record.
func (s *Service) ServerInfo(ctx context.Context, _ *adminpb.ServerInfoRequest) (_ *adminpb.ServerInfoResponse, err error) {
	var tenantClusterID uint64
	if !s.Access.IsOperator(ctx) {
		if _, tenantClusterID, err = s.Backups(ctx); err != nil {
			return nil, err
		}
	}
	resp := &adminpb.ServerInfoResponse{ClusterId: cmp.Or(tenantClusterID, s.ClusterID), OfTenant: tenantClusterID != 0, UnixNanos: s.Cluster.Now().UnixNano()}
	if s.ClusterVersion.Current() != 0 {
		resp.Incarnation = new(s.ClusterVersion.Incarnation())
	}
	if resp.OfTenant {
		return resp, nil
	}
	resp.Version, resp.NodeId, resp.LoadedReplicas = s.Version, s.MemberID, uint64(len(s.Replicas.Loaded()))
	if d := s.Router.Directory(); d != nil {
		resp.Ranges = uint64(d.Len())
	}
	return resp, nil
}
