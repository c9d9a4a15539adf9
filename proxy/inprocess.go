package proxy

import (
	"context"
	"math"
	"net"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/encoding"
	"google.golang.org/grpc/peer"

	"github.com/hawser-kv/hawser/internal/inprocess"
	"github.com/hawser-kv/hawser/proxy/origin"
)

// ownServer is a gRPC server without a socket, and a connection to it. Unary calls bypass HTTP/2.
type ownServer struct {
	server   *grpc.Server
	endpoint *inprocess.Endpoint
	conn     *grpc.ClientConn
}

// serveOwn serves what register adds, until stop. The options apply only to calls that take HTTP/2.
func serveOwn(network string, direct inprocess.Server, register func(grpc.ServiceRegistrar), options ...grpc.ServerOption) (o ownServer, err error) {
	o.endpoint = inprocess.NewEndpoint(network)
	o.conn, err = grpc.NewClient("passthrough:///"+network,
		grpc.WithContextDialer(func(ctx context.Context, _ string) (net.Conn, error) { return o.endpoint.Dial(ctx, "") }),
		grpc.WithTransportCredentials(insecure.NewCredentials()), grpc.WithUnaryInterceptor(o.endpoint.Invoke),
		grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(math.MaxInt32)),
	)
	if err != nil {
		return o, err
	}
	direct.Context, direct.Cancel = context.WithCancel(peer.NewContext(context.Background(), &peer.Peer{Addr: o.endpoint.Addr()}))
	o.endpoint.ServeDirect(direct)
	o.server = grpc.NewServer(append([]grpc.ServerOption{
		grpc.ForceServerCodecV2(direct.Codec), grpc.UnaryInterceptor(direct.Interceptor), grpc.MaxRecvMsgSize(math.MaxInt32), grpc.WaitForHandlers(true),
	}, options...)...)
	register(registrars{o.server, o.endpoint})
	go func() { _ = o.server.Serve(o.endpoint) }() // It ends when the server stops.
	return o, nil
}

// stop ends every call.
func (o ownServer) stop() {
	_ = o.conn.Close()
	o.server.Stop()
	o.endpoint.Stop()
}

// inProcess is a client of the server's own services, for those that etcd makes of a
// client. Nothing counts its calls as those of clients.
type inProcess struct {
	ownServer
	client *clientv3.Client
}

func newInProcess(kv pb.KVServer, lease pb.LeaseServer, watch pb.WatchServer, codec encoding.CodecV2, log *zap.Logger) (*inProcess, error) {
	own, err := serveOwn(origin.Internal, inprocess.Server{Codec: codec, MaxRequestBytes: math.MaxInt32}, func(on grpc.ServiceRegistrar) {
		pb.RegisterKVServer(on, kv)
		pb.RegisterLeaseServer(on, lease)
		pb.RegisterWatchServer(on, watch)
	})
	if err != nil {
		return nil, err
	}
	client := clientv3.NewCtxClient(context.Background(), clientv3.WithZapLogger(log))
	client.KV = clientv3.NewKVFromKVClient(pb.NewKVClient(auditedSteps{own.conn}), client)
	client.Lease = clientv3.NewLeaseFromLeaseClient(pb.NewLeaseClient(own.conn), client, time.Second)
	client.Watcher = clientv3.NewWatchFromWatchClient(pb.NewWatchClient(own.conn), client)
	return &inProcess{own, client}, nil
}

// stop ends every call of the client.
func (p *inProcess) stop() {
	_ = p.client.Close() // of its own context
	p.ownServer.stop()
}
