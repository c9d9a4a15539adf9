package grpcsource

import (
	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proxy/standby"
)

// DialMembers returns the connections for forwarding: those of Dial and DialAsFollower, for each
// endpoint on its own.
func DialMembers(settings *adminpb.FollowSource) (members []standby.Member, closeAll func(), err error) {
	if _, _, err := parseEndpoints(settings); err != nil {
		return nil, nil, err
	}
	var opts []grpc.DialOption
	if settings.SmallBuffers { // The calls are a tenant's.
		opts = append(opts, grpc.WithPerRPCCredentials(header{standby.UnsharedHeader, "1"}))
	}
	var conns []*grpc.ClientConn
	closeAll = func() {
		for _, conn := range conns {
			_ = conn.Close() // It fails only if it is closed already.
		}
	}
	for _, endpoint := range settings.Endpoints {
		one := proto.CloneOf(settings)
		one.Endpoints = []string{endpoint}
		for _, dial := range []func(*adminpb.FollowSource, ...grpc.DialOption) (*grpc.ClientConn, error){Dial, DialAsFollower} {
			conn, err := dial(one, opts...)
			if err != nil {
				closeAll()
				return nil, nil, err
			}
			conns = append(conns, conn)
		}
		members = append(members, standby.Member{Callers: conns[len(conns)-2], Follower: conns[len(conns)-1]})
	}
	return members, closeAll, nil
}
