package proxy

import (
	"context"
	"net"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc/encoding"
	"google.golang.org/grpc/peer"

	"github.com/hawser-kv/hawser/internal/inprocess"
)

// embeddedStreamWorkers replaces streamWorkers in an embedded server, whose direct calls need none.
const embeddedStreamWorkers = 16

// serveEmbedded serves Config.Embedded. Its direct calls count as those of one connection.
func (s *Server) serveEmbedded(kv pb.KVServer, codec encoding.CodecV2) {
	e := s.cfg.Embedded
	s.running.Go(func() { _ = s.grpc.Serve(e) }) // It ends only when e is closed.
	if s.calls.tracer != nil {
		return // gRPC begins the spans, so no call may bypass it.
	}
	c := &connection{Addr: e.Addr(), id: s.lastConnection.Add(1), host: e.Addr().Network()}
	c.conn, _ = net.Pipe() // It carries nothing, so closing it does no harm.
	c.open, c.closed = context.WithCancel(context.Background())
	e.ServeDirect(inprocess.Server{
		Codec: codec, Interceptor: s.calls.unary, MaxRequestBytes: s.cfg.MaxRequestBytes,
		Context: peer.NewContext(c.open, &peer.Peer{Addr: c}), Cancel: c.closed,
	})
	pb.RegisterKVServer(e, kv)
}
