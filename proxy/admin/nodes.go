package admin

import (
	"context"

	"github.com/hawser-kv/hawser/proto/adminpb"
)

// nodeService describes nodes.
type nodeService struct {
	*cluster
	version  string
	diagnose func(context.Context, *adminpb.DiagnoseRequest) (*adminpb.DiagnoseResponse, error)
	backups  *backupService
}

// ListNodes returns the nodes of the cluster. It asks no sequencer: it is for finding out
// why there is none, too.
func (s *nodeService) ListNodes(ctx context.Context, _ *adminpb.ListNodesRequest) (*adminpb.ListNodesResponse, error) {
	if err := s.access.CheckRoot(ctx); err != nil {
		return nil, err
	}
	members, err := s.members.Known(ctx)
	if err != nil {
		return nil, s.access.Status(err)
	}
	replicas := make(map[uint64]uint64)
	if d := s.router.Directory(); d != nil {
		for _, r := range d.All() {
			for _, replica := range r.Replicas {
				replicas[replica.NodeId]++
			}
		}
	}
	loads := s.loads(ctx)
	resp := &adminpb.ListNodesResponse{}
	for _, m := range members {
		info := &adminpb.NodeInfo{
			NodeId: m.NodeId, Name: m.Name, PeerUrls: m.PeerUrls, ClientUrls: m.ClientUrls, Version: m.Version,
			Replicas: replicas[m.NodeId],
		}
		if n := s.nodeList().Get(m.NodeId); n != nil {
			info.Zone, info.Role, info.Draining = n.Zone, roleWord(n.Role), n.Draining
		}
		if load := loads[m.NodeId]; load != nil {
			info.Alive, info.Leaders, info.DiskUsed, info.DiskFree = true, uint64(len(load.Leads)), load.DiskUsed, load.DiskFree
		}
		resp.Nodes = append(resp.Nodes, info)
	}
	return resp, nil
}

// ServerInfo says what the server is. A tenant's user learns only what its backups record.
func (s *nodeService) ServerInfo(ctx context.Context, _ *adminpb.ServerInfoRequest) (*adminpb.ServerInfoResponse, error) {
	var incarnation *uint64
	if s.clusterVersion != nil && s.clusterVersion.Current() != 0 {
		incarnation = new(s.clusterVersion.Incarnation())
	}
	if own, id, err := s.backups.ofTenant(ctx); err != nil {
		return nil, err
	} else if own != nil {
		return &adminpb.ServerInfoResponse{ClusterId: id, OfTenant: true, UnixNanos: s.now().UnixNano(), Incarnation: incarnation}, nil
	}
	resp := &adminpb.ServerInfoResponse{
		Version: s.version, ClusterId: s.clusterID, NodeId: s.memberID, UnixNanos: s.now().UnixNano(),
		LoadedReplicas: uint64(len(s.replicas.Loaded())), Incarnation: incarnation,
	}
	if d := s.router.Directory(); d != nil {
		resp.Ranges = uint64(d.Len())
	}
	return resp, nil
}
