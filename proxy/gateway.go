package proxy

import (
	"cmp"
	"net"
	"net/http"

	"google.golang.org/grpc"
	"google.golang.org/grpc/encoding"

	"github.com/hawser-kv/hawser/internal/inprocess"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proxy/admission"
	"github.com/hawser-kv/hawser/proxy/gateway"
	"github.com/hawser-kv/hawser/proxy/origin"
)

// jsonGateway is etcd's JSON gateway, and the gRPC server that it calls in this process:
// the same services with the same checks and counters as for clients, whatever the
// listeners' server asks of connections. So nobody is known here by a certificate
// (etcd/A5), only by a token.
type jsonGateway struct {
	*gateway.Gateway
	ownServer
	calls *calls
}

// newJSONGateway returns a gateway to the services of etcd's API, which has a server with the given options.
func (s *Server) newJSONGateway(services func(grpc.ServiceRegistrar), options []grpc.ServerOption, codec encoding.CodecV2) (_ *jsonGateway, err error) {
	g := &jsonGateway{calls: s.calls}
	direct := inprocess.Server{Codec: codec, Interceptor: g.unary, MaxRequestBytes: s.cfg.MaxRequestBytes}
	if s.calls.tracer != nil {
		direct.MaxRequestBytes = -1 // gRPC begins the spans, so no call may bypass it.
	}
	g.ownServer, err = serveOwn(origin.Gateway, direct, services, append(options, grpc.StreamInterceptor(g.stream))...)
	if err != nil {
		return nil, err
	}
	g.Gateway, err = gateway.New(g.conn, gateway.Config{
		MaxMessageBytes: s.cfg.MaxRequestBytes + grpcOverheadBytes, Patience: answerTimeouts * s.cfg.HeaderTimeout,
		Reserve:  s.reserveBody,
		TooLarge: func(r *http.Request, err error) { s.calls.refusals.received(origin.WithHTTPClient(r), r.URL.Path, err) },
	})
	return g, err
}

// reserveBody counts a part of a request's body in admission's memory. The sender's token is not checked yet, so its
// certificate or its host names it.
func (s *Server) reserveBody(r *http.Request, before, more int64) (release func(), _ error) {
	sender := gateway.ClientOf(r)
	host, _, _ := net.SplitHostPort(sender.Address) // A Unix socket has none.
	client := mvcc.Client{Principal: cmp.Or(sender.CommonName, host, sender.Address)}
	release, err := s.cfg.Admission.Reserve(admission.ForBody(client, before, more))
	if err = ToGRPC(err); err != nil {
		s.calls.refusals.failed(origin.WithHTTPClient(r), r.URL.Path, nil, err)
	}
	return release, err
}

// serveGateway refuses who would be known by the certificate that he shows: over the
// gateway it says nothing, and he would be taken for nobody (etcd/A5).
func (s *Server) serveGateway(w http.ResponseWriter, r *http.Request) {
	if err := s.awaitReady(r.Context(), s.cfg.RequestTimeout); err != nil {
		http.Error(w, err.Error(), http.StatusServiceUnavailable)
		return
	}
	if s.cfg.Guard.KnowsByCertificate() && gateway.ClientOf(r).CommonName != "" {
		http.Error(w, "CommonName of client sending a request against gateway will be ignored and not used as expected", http.StatusBadRequest)
		return
	}
	s.gateway.ServeHTTP(w, r)
}
