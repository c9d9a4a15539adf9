package proxy

import (
	"cmp"
	"context"
	"slices"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proxy/origin"
)

// maxListedConnections bounds one server's answer.
const maxListedConnections = 1000

var errDisconnected = status.Error(codes.Unavailable, "hawser: an administrator has ended this user's connections")

// userConnection is a connection that has carried a call of a user. That of a reverse proxy has several.
type userConnection struct {
	conn *connection
	user string
}

// noteConnection remembers the user of a call until its connection closes. Direct calls have none.
func (g *Guard) noteConnection(ctx context.Context, user string) {
	key := userConnection{connectionOf(ctx), user}
	if key.conn == nil || key.conn.address == "" {
		return
	}
	if _, known := g.connections.Load(key); !known {
		g.addConnection(ctx, key)
	}
}

// addConnection is apart from noteConnection, whose key would otherwise be allocated in every call.
func (g *Guard) addConnection(ctx context.Context, key userConnection) {
	info := &adminpb.UserConnection{Address: origin.Address(ctx), Protocol: "grpc", SinceUnixMs: time.Now().UnixMilli()}
	if _, known := g.connections.LoadOrStore(key, info); !known {
		context.AfterFunc(key.conn.open, func() { g.connections.Delete(key) })
	}
}

// SpareConnection implements admin.Access.
func (a adminAccess) SpareConnection(ctx context.Context, user string) {
	a.guard.connections.Delete(userConnection{connectionOf(ctx), user})
}

// UserConnections lists a user's connections to this server, and ends them if that is asked for.
func (g *Guard) UserConnections(r *adminpb.UserConnectionsRequest) *adminpb.ServerConnections {
	var list []*adminpb.UserConnection
	streams := map[*connection]uint32{}
	for key := range g.streams.Range {
		s := key.(*guardedStream)
		if s.login.user != r.User {
			continue
		}
		if conn := connectionOf(s.ctx); conn != nil {
			streams[conn]++
		} else {
			list = append(list, &adminpb.UserConnection{Address: origin.Of(s.ctx).Remote, Protocol: "json", SinceUnixMs: s.since.UnixMilli(), Streams: 1})
		}
		if r.Disconnect {
			s.end(errDisconnected)
		}
	}
	for key, value := range g.connections.Range {
		c, info := key.(userConnection), value.(*adminpb.UserConnection)
		if c.user != r.User {
			continue
		}
		list = append(list, &adminpb.UserConnection{Address: info.Address, Protocol: info.Protocol, SinceUnixMs: info.SinceUnixMs, Streams: streams[c.conn]})
		if r.Disconnect {
			go c.conn.conn.Close() // TLS may wait for a client that does not read.
		}
	}
	slices.SortFunc(list, func(a, b *adminpb.UserConnection) int {
		return cmp.Or(cmp.Compare(a.SinceUnixMs, b.SinceUnixMs), cmp.Compare(a.Address, b.Address))
	})
	listed := min(len(list), maxListedConnections)
	return &adminpb.ServerConnections{Connections: list[:listed], Omitted: uint64(len(list) - listed)}
}
