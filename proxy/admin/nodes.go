package admin

import (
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
		info := &adminpb.NodeInfo{
			NodeId: m.NodeId, Name: m.Name, PeerUrls: m.PeerUrls, ClientUrls: m.ClientUrls, Version: m.Version,
			Replicas: replicas[m.NodeId], Zone: m.Zone, Role: roleWord(m.Role), Draining: m.Draining,
		}
		if load := loads[m.NodeId]; load != nil {
			info.Alive, info.Leaders, info.DiskUsed, info.DiskFree = true, uint64(len(load.Leads)), load.DiskUsed, load.DiskFree
		}
		resp.Nodes = append(resp.Nodes, info)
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
	var incarnation *uint64
	if s.ClusterVersion.Current() != 0 {
		incarnation = new(s.ClusterVersion.Incarnation())
	}
	if tenantClusterID != 0 {
		return &adminpb.ServerInfoResponse{ClusterId: tenantClusterID, OfTenant: true, UnixNanos: s.Cluster.Now().UnixNano(), Incarnation: incarnation}, nil
	}
	resp := &adminpb.ServerInfoResponse{
		Version: s.Version, ClusterId: s.ClusterID, NodeId: s.MemberID, UnixNanos: s.Cluster.Now().UnixNano(),
		LoadedReplicas: uint64(len(s.Replicas.Loaded())), Incarnation: incarnation,
	}
	if d := s.Router.Directory(); d != nil {
		resp.Ranges = uint64(d.Len())
	}
	return resp, nil
}
