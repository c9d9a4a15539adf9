package node

import (
	"cmp"
	"context"
	"math"
	"sync"

	"google.golang.org/grpc"

	"github.com/hawser-kv/hawser/placement/membership"
	"github.com/hawser-kv/hawser/placement/remote"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangewire"
	"github.com/hawser-kv/hawser/range/transport"
)

// peerServer answers what other nodes and standalone proxies ask of this member, and guards all services of its peer port.
type peerServer struct {
	adminpb.UnimplementedDiagnosticsServer
	placementpb.UnimplementedAvailabilityServer
	placementpb.UnimplementedJoinsServer
	placementpb.UnimplementedNodesServer
	placementpb.UnimplementedProxiesServer
	n    *Node
	core *Core
	door *membership.Door
	gate *proxyGate
	// sharedSettings returns those that proxies take from this member.
	sharedSettings func() map[string]string
}

// unary lets a call pass the admission and the gate for proxies.
func (s peerServer) unary(ctx context.Context, req any, info *grpc.UnaryServerInfo, handler grpc.UnaryHandler) (any, error) {
	if err := s.admit(ctx, info.FullMethod); err != nil {
		return nil, err
	}
	return handler(ctx, req)
}

// stream is unary for a stream, whose caller must also be the node that it was.
func (s peerServer) stream(srv any, stream grpc.ServerStream, info *grpc.StreamServerInfo, handler grpc.StreamHandler) error {
	ctx := stream.Context()
	if err := cmp.Or(s.admit(ctx, info.FullMethod), s.checkCaller(ctx)); err != nil {
		return err
	}
	if s.gate.covers(ctx, info.FullMethod) {
		stream = gatedStream{stream, s.gate}
	}
	return handler(srv, stream)
}

// registerServices creates the server of the peer port, with all its services. It does not listen yet.
func (p *peering) registerServices() {
	c := p.core
	s := peerServer{n: p.n, core: c, door: c.Door(p.n.joinNode(c.NodeID), p.n.cfg.AcceptJoins), gate: newProxyGate(p.n)}
	s.sharedSettings = sync.OnceValue(p.n.cfg.SharedSettings)
	p.server = grpc.NewServer(append(transport.ServerOptions(),
		grpc.UnaryInterceptor(s.unary), grpc.StreamInterceptor(s.stream),
		grpc.WaitForHandlers(true), // They read the engine, which is closed after stop.
		grpc.MaxRecvMsgSize(max(rangewire.MaxMessageBytes, transport.MaxFrameBytes)), grpc.MaxSendMsgSize(math.MaxInt32))...)
	p.transport.Register(p.server)
	c.Remote.Register(p.server)
	p.n.inspector.Register(p.server)
	adminpb.RegisterDiagnosticsServer(p.server, s)
	placementpb.RegisterNodesServer(p.server, s)
	placementpb.RegisterAvailabilityServer(p.server, s)
	placementpb.RegisterMeterServer(p.server, c.Policy.Meters.Meter)
	placementpb.RegisterHistoryMeterServer(p.server, c.Policy.Meters.Meter)
	placementpb.RegisterJoinsServer(p.server, s)
	placementpb.RegisterProxiesServer(p.server, s)
	p.conversations = remote.NewServer(remote.ServerConfig{
		ClusterID: c.ClusterID, NodeID: c.NodeID, Service: c.Placement, Pacer: c.cfg.pacer, Logger: p.n.log,
		Member: func(node uint64) bool { return p.transport.Conn(node) != nil },
		Proxy:  c.Members.AdmitProxy,
	})
	p.conversations.Register(p.server)
}
