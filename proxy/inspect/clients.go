package inspect

import (
	"cmp"
	"context"

	"github.com/hawser-kv/hawser/proto/adminpb"
)

// Clients are those of this server.
type Clients interface {
	// UserConnections lists a user's connections, and ends them if that is asked for.
	UserConnections(*adminpb.UserConnectionsRequest) *adminpb.ServerConnections
	// EndSession ends a login of the console.
	EndSession(id string)
	// SessionState returns what this server knows of one.
	SessionState(*adminpb.SessionCheck) adminpb.SessionState
}

// UserConnections lists a user's connections to all servers, and ends them if that is asked for.
func (x *Inspector) UserConnections(ctx context.Context, r *adminpb.UserConnectionsRequest) *adminpb.UserConnectionsResponse {
	// A proxy may be asked twice, so the answer to a request that disconnects may be an empty list.
	listed := map[uint64]*adminpb.ServerConnections{}
	samples := x.gatherFromAll(ctx, &adminpb.SampleRequest{Connections: &adminpb.UserConnectionsRequest{User: r.User}})
	for _, s := range samples {
		listed[s.Server.Id] = s.Connections
	}
	if r.Disconnect {
		samples = x.gatherFromAll(ctx, &adminpb.SampleRequest{Connections: r, EndingId: newEndingID()})
	}
	resp := &adminpb.UserConnectionsResponse{}
	for _, s := range samples {
		if s.Connections == nil && s.Server.Error == "" {
			s.Server.Error = "runs a release that cannot list or end connections"
		}
		part := cmp.Or(listed[s.Server.Id], s.Connections, &adminpb.ServerConnections{})
		part.Server = s.Server
		resp.Servers = append(resp.Servers, part)
	}
	return resp
}
