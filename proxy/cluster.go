package proxy

import (
	"context"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

// clusterServer is etcd's Cluster service: members.go has the calls that change the members.
type clusterServer struct {
	pb.UnsafeClusterServer
	hdr     *header
	guard   *Guard
	members Members
	metrics *Metrics
	// requestTimeout bounds what asks the sequencer.
	requestTimeout time.Duration
}

// MemberList lists the members (etcd/M4, etcd/M5). Its header has no revision
// (etcd/X5).
func (s *clusterServer) MemberList(ctx context.Context, r *pb.MemberListRequest) (*pb.MemberListResponse, error) {
	asking, cancel := context.WithTimeout(ctx, s.requestTimeout)
	defer cancel()
	members, err := s.members.Members(asking, r.Linearizable)
	if err != nil {
		return nil, toGRPC(err)
	}
	if _, err := s.guard.known(ctx); err != nil {
		return nil, toGRPC(err)
	}
	return &pb.MemberListResponse{Header: s.header(), Members: etcdMembers(members)}, nil
}
