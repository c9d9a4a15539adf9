package proxy

import (
	"net"
	"net/http"
	"strconv"

	"google.golang.org/grpc/codes"

	"github.com/hawser-kv/hawser/proxy/gateway"
)

// newHTTP2 returns what serves h on the HTTP/2 connections that gRPC owns.
func (s *Server) newHTTP2(h http.Handler) gateway.SplitConfig {
	patience := answerTimeouts * s.cfg.HeaderTimeout
	return gateway.SplitConfig{
		HTTP:  gateway.NewHTTPServer(s.newHTTPServer(refuseEarlyCalls(h)), s.cfg.MaxConcurrentStreams, patience),
		Ready: s.isReady, MaxHeaderBytes: maxHeaderBytes, Patience: patience,
	}
}

// refuseEarlyCalls answers the gRPC calls that a gateway.SplitConn gives to HTTP because the server is not ready.
func refuseEarlyCalls(h http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if !gateway.IsGRPC(r.Header.Get("Content-Type")) {
			h.ServeHTTP(w, r)
			return
		}
		w.Header().Set("Content-Type", "application/grpc")
		w.Header().Set("Grpc-Status", strconv.Itoa(int(codes.Unavailable)))
		w.Header().Set("Grpc-Message", errNotReady.Error())
	})
}

// splitListener gives gRPC its side of each HTTP/2 connection.
type splitListener struct {
	net.Listener
	cfg *gateway.SplitConfig
}

func (l splitListener) Accept() (net.Conn, error) {
	c, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	return gateway.NewSplitConn(c, l.cfg), nil
}
