package embed

import (
	"context"
	"errors"
	"math"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"
)

// requestOverheadBytes is by how much the limit of etcd's client exceeds that of a server, by default.
const requestOverheadBytes = 512 << 10

// errClientClosed has the text that clientv3.IsConnCanceled recognizes. With gRPC's status code too,
// the client would retry a hundred times and delay the program's shutdown.
var errClientClosed = errors.New("grpc: the client connection is closing")

// Client returns the server's in-process client, which closes with the server. All callers share it;
// if one closes it, the next call returns a new one. It has no credentials and no privileges: with
// authentication enabled, use [Server.ClientConfig].
func (s *Server) Client() *clientv3.Client {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.mu.stopped && s.mu.client.Ctx().Err() != nil {
		if client, err := s.newClient(); err == nil { // The same call succeeded in Start.
			s.mu.client = client
		}
	}
	return s.mu.client
}

// ClientConfig returns the configuration of a further in-process client. Add a user name or other
// settings, pass it to [clientv3.New], and close that client yourself. All its calls use gRPC over a
// connection in memory, so its gets and puts are slower than those of [Server.Client].
func (s *Server) ClientConfig() clientv3.Config {
	return clientv3.Config{
		Endpoints: []string{s.endpoint.URL()},
		DialOptions: []grpc.DialOption{
			grpc.WithContextDialer(s.endpoint.Dial), grpc.WithChainUnaryInterceptor(s.advertiseEndpoint),
			grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(math.MaxInt32)),
		},
		MaxCallSendMsgSize: s.maxRequestBytes + requestOverheadBytes,
		Logger:             s.log.Named("client"),
	}
}

// advertiseEndpoint lists the in-process endpoint for this member if it has no client URL.
// Otherwise [clientv3.Client.Sync] would leave the client without any endpoint, for good.
func (s *Server) advertiseEndpoint(ctx context.Context, method string, req, reply any, cc *grpc.ClientConn, invoker grpc.UnaryInvoker, opts ...grpc.CallOption) error {
	err := invoker(ctx, method, req, reply, cc, opts...)
	if list, ok := reply.(*pb.MemberListResponse); ok && err == nil {
		for _, m := range list.Members {
			if m.ID == list.Header.GetMemberId() && len(m.ClientURLs) == 0 {
				m.ClientURLs = []string{s.endpoint.URL()}
			}
		}
	}
	return err
}

// newClient returns a client that makes direct calls for as long as it is open and points to this server.
func (s *Server) newClient() (client *clientv3.Client, err error) {
	cfg := s.ClientConfig()
	cfg.DialOptions = append(cfg.DialOptions, grpc.WithChainUnaryInterceptor(
		func(ctx context.Context, method string, req, reply any, cc *grpc.ClientConn, invoker grpc.UnaryInvoker, opts ...grpc.CallOption) error {
			if client != nil && client.Ctx().Err() != nil {
				return errClientClosed
			}
			if client == nil || cc != client.ActiveConnection() || !slices.Equal(client.Endpoints(), cfg.Endpoints) {
				return invoker(ctx, method, req, reply, cc, opts...)
			}
			return s.endpoint.Invoke(ctx, method, req, reply, cc, invoker, opts...)
		}))
	return clientv3.New(cfg)
}

func (s *Server) closeClient() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.mu.stopped = true
	if s.mu.client != nil {
		_ = s.mu.client.Close() // It fails only if it is closed already.
	}
}
