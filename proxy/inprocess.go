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
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/tap"
	"google.golang.org/grpc/test/bufconn"
)

// inProcess is a client of the server's own services, for those that etcd makes of a
// client. It has a gRPC server of its own without a socket, and nothing counts its calls
// as those of clients.
type inProcess struct {
	server *grpc.Server
	conn   *grpc.ClientConn
	client *clientv3.Client
}

// inProcessNetwork is the network of its addresses.
const inProcessNetwork = "bufconn"

// inProcessBufferBytes is what waits in each direction.
const inProcessBufferBytes = 256 << 10

func newInProcess(kv pb.KVServer, lease pb.LeaseServer, watch pb.WatchServer, codec encoding.CodecV2, log *zap.Logger) (*inProcess, error) {
	p := &inProcess{server: grpc.NewServer(
		grpc.InTapHandle(takeCertName), grpc.ForceServerCodecV2(codec), grpc.MaxRecvMsgSize(math.MaxInt32), grpc.MaxSendMsgSize(maxSendBytes), grpc.WaitForHandlers(true),
	)}
	pb.RegisterKVServer(p.server, kv)
	pb.RegisterLeaseServer(p.server, lease)
	pb.RegisterWatchServer(p.server, watch)
	var err error
	if p.conn, err = serveInProcess(p.server); err != nil {
		return nil, err
	}
	p.client = clientv3.NewCtxClient(context.Background(), clientv3.WithZapLogger(log))
	p.client.KV = clientv3.NewKVFromKVClient(auditedSteps{pb.NewKVClient(p.conn)}, p.client)
	p.client.Lease = clientv3.NewLeaseFromLeaseClient(pb.NewLeaseClient(p.conn), p.client, time.Second)
	p.client.Watcher = clientv3.NewWatchFromWatchClient(pb.NewWatchClient(p.conn), p.client)
	return p, nil
}

// serveInProcess serves a gRPC server without a socket until it stops, and returns a
// connection to it.
func serveInProcess(server *grpc.Server) (*grpc.ClientConn, error) {
	listener := bufconn.Listen(inProcessBufferBytes)
	conn, err := grpc.NewClient("passthrough:///in-process",
		grpc.WithContextDialer(func(ctx context.Context, _ string) (net.Conn, error) { return listener.DialContext(ctx) }),
		grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(math.MaxInt32)),
	)
	if err != nil {
		return nil, err
	}
	// It ends when the server stops.
	go func() { _ = server.Serve(listener) }()
	return conn, nil
}

// stop ends every call of the client.
func (p *inProcess) stop() {
	_ = p.client.Close() // of its own context
	_ = p.conn.Close()
	p.server.Stop()
}

// certNameHeader has the common name of the caller's certificate. The in-process server
// alone believes it.
const certNameHeader = "certificate-name-bin"

// certNameKey is of that name in a context.
type certNameKey struct{}

func takeCertName(ctx context.Context, _ *tap.Info) (context.Context, error) {
	if names := metadata.ValueFromIncomingContext(ctx, certNameHeader); len(names) > 0 {
		ctx = context.WithValue(ctx, certNameKey{}, names[0])
	}
	return ctx, nil
}

// asCaller passes on who calls, as the metadata or the certificate says it.
func asCaller(ctx context.Context) context.Context {
	if name, ok := commonName(ctx); ok {
		ctx = metadata.AppendToOutgoingContext(ctx, certNameHeader, name)
	}
	for _, key := range []string{"token", "authorization"} {
		if values := metadata.ValueFromIncomingContext(ctx, key); len(values) > 0 {
			ctx = metadata.AppendToOutgoingContext(ctx, key, values[0])
		}
	}
	return ctx
}
