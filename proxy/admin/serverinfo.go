package admin

import (
	"cmp"
	"context"

	"github.com/hawser-kv/hawser/proto/adminpb"
)

// serverInfoService describes the server that answers.
type serverInfoService struct {
	clusterID, memberID uint64
	release             string
	access              Access
	backups             backupsOfCaller
	router              directorySource
	cluster             clusterClock
	version             ClusterVersion
	replicas            Replicas
}

// ServerInfo says what the server is. A tenant's user learns only what its backups record.
func (s *serverInfoService) ServerInfo(ctx context.Context, _ *adminpb.ServerInfoRequest) (_ *adminpb.ServerInfoResponse, err error) {
	var tenantClusterID uint64
	if !s.access.IsOperator(ctx) {
		_, tenantClusterID, err = s.backups(ctx)
		if err != nil {
			return nil, err
		}
	}
	resp := &adminpb.ServerInfoResponse{ClusterId: cmp.Or(tenantClusterID, s.clusterID), OfTenant: tenantClusterID != 0, UnixNanos: s.cluster.Now().UnixNano()}
	if s.version.Current() != 0 {
		resp.Incarnation = new(s.version.Incarnation())
	}
	if resp.OfTenant {
		return resp, nil
	}
	resp.Version = s.release
	resp.NodeId = s.memberID
	resp.LoadedReplicas = uint64(len(s.replicas.Loaded()))
	if d := s.router.Directory(); d != nil {
		resp.Ranges = uint64(d.Len())
	}
	return resp, nil
}
