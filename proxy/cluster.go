package proxy

import (
	"context"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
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
	return &pb.MemberListResponse{Header: s.header(), Members: etcdMembers(members)}, nil
}
