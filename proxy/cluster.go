package proxy

import (
	"context"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc/metadata"

	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// clusterServer is etcd's Cluster service: members.go has the calls that change the members.
type clusterServer struct {
	pb.UnsafeClusterServer
	service
}

// MemberList lists the members (etcd/M4, etcd/M5). Its header has no revision
// (etcd/X5).
func (s *clusterServer) MemberList(ctx context.Context, r *pb.MemberListRequest) (*pb.MemberListResponse, error) {
	members := s.Members.List()
	if r.Linearizable {
		asking, cancel := context.WithTimeout(ctx, s.RequestTimeout)
		defer cancel()
		var err error
		if members, err = s.Members.Current(asking); err != nil {
			return nil, ToGRPC(err)
		}
	}
	if _, err := s.Guard.Known(ctx); err != nil {
		return nil, ToGRPC(err)
	}
	if s.Proxies != nil && len(metadata.ValueFromIncomingContext(ctx, adminpb.MembersHeader)) == 0 {
		return &pb.MemberListResponse{Header: s.header(), Members: proxiesAsMembers(s.Proxies())}, nil
	}
	return &pb.MemberListResponse{Header: s.header(), Members: etcdMembers(members)}, nil
}

// proxiesAsMembers returns the proxies that run and advertise URLs. Each has a name, without which clientv3 would skip it.
func proxiesAsMembers(proxies placementpb.ProxyList) (members []*pb.Member) {
	for _, p := range proxies {
		if !p.Stopped && len(p.ClientUrls) > 0 {
			members = append(members, &pb.Member{ID: p.Id, Name: p.Name, ClientURLs: p.ClientUrls})
		}
	}
	return members
}
