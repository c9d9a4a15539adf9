package main

import (
	"context"
	"slices"
	"sync"

	"google.golang.org/grpc"
	"google.golang.org/grpc/connectivity"

	"github.com/hawser-kv/hawser/internal/tenancy"
)

// failover is a connection that moves to another of --endpoints once its server has failed a call. It repeats no call.
// gRPC's pick_first would stay with a server that is up but has lost its cluster, and would accept another cluster.
type failover struct {
	flags *connection

	mu sync.Mutex
	// server is that of flags. It is replaced in place, so that messages name the endpoint in use.
	server *admin
	// tried is the index of the endpoint that was tried last.
	tried int
	// failed means that server has left a call unanswered.
	failed bool
}

// openFailover is open for a command that repeats its calls.
func (c *connection) openFailover(ctx context.Context) (*failover, error) {
	server, err := c.open(ctx)
	if err != nil {
		return nil, err
	}
	return &failover{flags: c, server: server, tried: slices.Index(c.endpoints, server.endpoint)}, nil
}

// pick returns the connection for a call. It stays with a failed server if no other of that cluster answers.
func (f *failover) pick(ctx context.Context) *grpc.ClientConn {
	f.mu.Lock()
	defer f.mu.Unlock()
	if conn := f.server.conn; !f.failed && conn.GetState() == connectivity.Ready {
		return conn
	}
	endpoints := f.flags.endpoints
	for i := 0; i < len(endpoints) && ctx.Err() == nil; i++ {
		if f.tried = (f.tried + 1) % len(endpoints); endpoints[f.tried] == f.server.endpoint {
			continue
		}
		next, err := f.flags.openFirst(ctx, endpoints[f.tried:f.tried+1])
		if err != nil {
			continue
		}
		if next.clusterID == f.server.clusterID {
			f.flags.left, *f.server = append(f.flags.left, f.server.conn), *next
			break
		}
		closeQuietly(next.conn)
	}
	f.failed = false
	return f.server.conn
}

// observe takes the result of a call, and returns it.
func (f *failover) observe(conn *grpc.ClientConn, err error) error {
	if tenancy.Unanswered(err) {
		f.mu.Lock()
		defer f.mu.Unlock()
		f.failed = f.failed || conn == f.server.conn
	}
	return err
}

// Invoke implements grpc.ClientConnInterface.
func (f *failover) Invoke(ctx context.Context, method string, req, reply any, opts ...grpc.CallOption) error {
	conn := f.pick(ctx)
	return f.observe(conn, conn.Invoke(ctx, method, req, reply, opts...))
}

// NewStream implements grpc.ClientConnInterface.
func (f *failover) NewStream(ctx context.Context, desc *grpc.StreamDesc, method string, opts ...grpc.CallOption) (grpc.ClientStream, error) {
	conn := f.pick(ctx)
	stream, err := conn.NewStream(ctx, desc, method, opts...)
	if err != nil {
		return nil, f.observe(conn, err)
	}
	return observedStream{stream, f, conn}, nil
}

// observedStream tells a failover how a stream ends.
type observedStream struct {
	grpc.ClientStream
	failover *failover
	conn     *grpc.ClientConn
}

func (s observedStream) RecvMsg(m any) error {
	return s.failover.observe(s.conn, s.ClientStream.RecvMsg(m))
}
