package proxy

import (
	"context"
	"net"
	"net/http"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/peer"

	epb "github.com/hawser-kv/hawser/proto/electionpb"
	lpb "github.com/hawser-kv/hawser/proto/lockpb"
	"github.com/hawser-kv/hawser/proxy/gateway"
)

// jsonGateway is etcd's JSON gateway, and the gRPC server that it calls in this process:
// the same services with the same checks and counters as for clients, whatever the
// listeners' server asks of connections. So nobody is known here by a certificate
// (etcd/A5), only by a token.
type jsonGateway struct {
	*gateway.Gateway
	server *grpc.Server
	conn   *grpc.ClientConn
}

// newJSONGateway returns a gateway to a server, on which services are registered, and
// begins to serve it.
func newJSONGateway(server *grpc.Server, cfg *Config, refusals *refusalLog) (*jsonGateway, error) {
	conn, err := serveInProcess(server)
	if err != nil {
		return nil, err
	}
	g, err := gateway.New(conn, gateway.Config{
		MaxMessageBytes: cfg.MaxRequestBytes + grpcOverheadBytes, Patience: answerTimeouts * cfg.HeaderTimeout,
		Hold: func(ctx context.Context, bytes int64) (func(), error) {
			release, err := holdAnswer(ctx, cfg, bytes)
			refusals.failed(ctx, "JSON gateway", nil, err)
			return release, err
		},
	})
	return &jsonGateway{g, server, conn}, err
}

// serveGateway refuses who would be known by the certificate that he shows: over the
// gateway it says nothing, and he would be taken for nobody (etcd/A5).
func (s *Server) serveGateway(w http.ResponseWriter, r *http.Request) {
	if err := s.awaitReady(r.Context(), s.cfg.RequestTimeout); err != nil {
		http.Error(w, err.Error(), http.StatusServiceUnavailable)
		return
	}
	if r.TLS != nil && s.cfg.Guard.knowsByCertificate() {
		for _, chain := range r.TLS.VerifiedChains {
			if len(chain) > 0 && chain[0].Subject.CommonName != "" {
				http.Error(w, "CommonName of client sending a request against gateway will be ignored and not used as expected", http.StatusBadRequest)
				return
			}
		}
	}
	s.gateway.ServeHTTP(w, r)
}

// uncountedAnswerBytes is at most the size from which router.Responses counts a response.
const uncountedAnswerBytes = 32 << 10

// holdAnswer waits for the memory of a large answer, as long as a read does. ctx is that of the gateway's
// call, which is turned into the handler's, so that the answer counts for the same client.
func holdAnswer(ctx context.Context, cfg *Config, bytes int64) (release func(), err error) {
	if bytes > uncountedAnswerBytes {
		sent, _ := metadata.FromOutgoingContext(ctx)
		ctx = peer.NewContext(metadata.NewIncomingContext(ctx, sent), &peer.Peer{Addr: &net.UnixAddr{Net: inProcessNetwork}})
	}
	responses := cfg.Router.Responses()
	share := responses.NewShare()
	if err := responses.WaitAtMost(ctx, cfg.RequestTimeout/2, share, bytes); err != nil {
		share.Release()
		return nil, toGRPC(err)
	}
	return share.Release, nil
}

// stop ends every call.
func (g *jsonGateway) stop() {
	_ = g.conn.Close()
	g.server.Stop()
}

// etcdServices are the services of etcd's API, which are the same for every server that
// they are registered on.
type etcdServices struct {
	kv          pb.KVServer
	watch       pb.WatchServer
	lease       pb.LeaseServer
	auth        pb.AuthServer
	cluster     pb.ClusterServer
	maintenance pb.MaintenanceServer
	lock        lpb.LockServer
	election    epb.ElectionServer
}

func (e *etcdServices) register(on grpc.ServiceRegistrar) {
	pb.RegisterKVServer(on, e.kv)
	pb.RegisterWatchServer(on, e.watch)
	pb.RegisterLeaseServer(on, e.lease)
	pb.RegisterAuthServer(on, e.auth)
	pb.RegisterClusterServer(on, e.cluster)
	pb.RegisterMaintenanceServer(on, e.maintenance)
	lpb.RegisterLockServer(on, e.lock)
	epb.RegisterElectionServer(on, e.election)
}
