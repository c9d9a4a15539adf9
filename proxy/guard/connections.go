package guard

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proxy/origin"
)

// maxListedConnections bounds one server's answer.
const maxListedConnections = 1000

// Connection is a client's gRPC connection. Values are equal if they are the same connection.
type Connection interface {
	// IsDirect reports whether it only stands for the direct calls of the program that embeds the server.
	IsDirect() bool
	// AfterClose calls f once the connection is closed.
	AfterClose(f func())
	// Disconnect closes it, and does not wait for that.
	Disconnect()
}

// userConnection is a connection that has carried a call of a user. That of a reverse proxy has several.
type userConnection struct {
	conn Connection
	user string
}

// noteConnection remembers the user of a call until its connection closes. Direct calls have none.
func (g *Guard) noteConnection(ctx context.Context, user string) {
	key := userConnection{g.connectionOf(ctx), user}
	if key.conn == nil || key.conn.IsDirect() {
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
		key.conn.AfterClose(func() { g.connections.Delete(key) })
	}
}

// UserConnections lists a user's connections to this server, and ends them if that is asked for.
func (g *Guard) UserConnections(r *adminpb.UserConnectionsRequest) *adminpb.ServerConnections {
	var list []*adminpb.UserConnection
	streams := map[Connection]uint32{}
	for key := range g.streams.Range {
		s := key.(*guardedStream)
		if s.login.user != r.User {
			continue
		}
		if conn := g.connectionOf(s.ctx); conn != nil {
			streams[conn]++
		} else {
			list = append(list, &adminpb.UserConnection{Address: origin.Of(s.ctx).Remote, Protocol: "json", SinceUnixMs: s.since.UnixMilli(), Streams: 1})
		}
		if r.Disconnect {
			s.end(ErrDisconnected)
		}
	}
	for key, value := range g.connections.Range {
		c, info := key.(userConnection), value.(*adminpb.UserConnection)
		if c.user != r.User {
			continue
		}
		list = append(list, &adminpb.UserConnection{Address: info.Address, Protocol: info.Protocol, SinceUnixMs: info.SinceUnixMs, Streams: streams[c.conn]})
		if r.Disconnect {
			c.conn.Disconnect()
		}
	}
	slices.SortFunc(list, func(a, b *adminpb.UserConnection) int {
		return cmp.Or(cmp.Compare(a.SinceUnixMs, b.SinceUnixMs), cmp.Compare(a.Address, b.Address))
	})
	listed := min(len(list), maxListedConnections)
	return &adminpb.ServerConnections{Connections: list[:listed], Omitted: uint64(len(list) - listed)}
}

// SpareConnection takes the connection of a call from those of a user, so that it is neither listed nor ended.
func (g *Guard) SpareConnection(ctx context.Context, user string) {
	g.connections.Delete(userConnection{g.connectionOf(ctx), user})
}
