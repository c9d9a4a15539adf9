package proxy

import (
	"net"
	"net/http"
	"slices"
	"strings"

	"github.com/gorilla/websocket"
	"go.uber.org/zap"
)

// allows reports whether a list of origins or hosts has a name; an empty one, and one with
// "*", has all.
func allows(list []string, name string) bool {
	return len(list) == 0 || slices.Contains(list, "*") || slices.Contains(list, name)
}

// controlAccess keeps web pages from what is not for them (etcd/H1, etcd/H2), and answers
// every OPTIONS request, as etcd does.
func (s *Server) controlAccess(h http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if host := hostOf(r); r.TLS == nil && !allows(s.cfg.Hosts, host) {
			s.httpLog.Warn("rejected an HTTP request for a host that is not in --host-whitelist", zap.String("host", host))
			http.Error(w, "the Host header is not one of --host-whitelist, which does not matter with TLS", http.StatusMisdirectedRequest)
			return
		}
		origin := r.Header.Get("Origin")
		switch {
		case allows(s.cfg.Origins, "*"):
			allowOrigin(w.Header(), "*")
		case allows(s.cfg.Origins, origin):
			allowOrigin(w.Header(), origin)
			w.Header().Set("Vary", "Origin")
		case websocket.IsWebSocketUpgrade(r) && origin != "" && !strings.HasSuffix(origin, "://"+r.Host):
			// A browser keeps a page from reading a foreign answer, but not from a WebSocket.
			http.Error(w, "the Origin is not one of --cors", http.StatusForbidden)
			return
		}
		if r.Method == http.MethodOptions {
			w.WriteHeader(http.StatusOK)
			return
		}
		h.ServeHTTP(w, r)
	})
}

func allowOrigin(h http.Header, origin string) {
	h.Set("Access-Control-Allow-Methods", "POST, GET, OPTIONS, PUT, DELETE")
	h.Set("Access-Control-Allow-Origin", origin)
	h.Set("Access-Control-Allow-Headers", "accept, content-type, authorization")
}

// hostOf returns the name by which the client knows this server, without a port.
func hostOf(r *http.Request) string {
	if host, _, err := net.SplitHostPort(r.Host); err == nil {
		return host
	}
	return r.Host
}
