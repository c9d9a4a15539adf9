package grpcsource

import (
	"google.golang.org/grpc"

	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proto/followwire"
	"github.com/hawser-kv/hawser/proxy/standby"
)

// DialMembers returns the connections for forwarding: for each endpoint, one without a login and one under
// the follower's own user.
func DialMembers(settings *adminpb.FollowSource) (members []standby.Member, closeAll func(), err error) {
	endpoints, err := endpointsOf(settings)
	if err != nil {
		return nil, nil, err
	}
	var opts []grpc.DialOption
	if settings.SmallBuffers { // The calls are a tenant's.
		opts = append(opts, grpc.WithPerRPCCredentials(header{followwire.UnsharedHeader, "1"}))
	}
	var conns []*grpc.ClientConn
	closeAll = func() {
		for _, conn := range conns {
			_ = conn.Close() // It fails only if it is closed already.
		}
	}
	for _, e := range endpoints {
		for _, dial := range []func(bool, ...grpc.DialOption) (*grpc.ClientConn, error){e.dial, e.dialAsFollower} {
			conn, err := dial(true, opts...)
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
