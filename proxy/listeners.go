package proxy

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"strings"
	"sync"
	"time"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/proxy/spill"
)

// ServeGRPC serves gRPC alone on l, for when HTTP has listeners of its own
// (--listen-client-http-urls). Otherwise as Serve.
func (s *Server) ServeGRPC(l net.Listener) error {
	return s.serveOn(l, s.grpc.Serve)
}

// ServeHTTP1 serves the HTTP endpoints alone on l, without gRPC. Otherwise as
// Serve.
func (s *Server) ServeHTTP1(l net.Listener) error {
	return s.serveOn(l, s.http.Serve)
}

// ServeMetrics serves /metrics, /health, /livez and /readyz on l, and nothing
// else: such an address is often open to more than the clients' is
// (--listen-metrics-urls). Otherwise as Serve.
func (s *Server) ServeMetrics(l net.Listener) error {
	return s.serveOn(l, s.metricsHTTP.Serve)
}

// serveOn runs serve, and closes its listener when the server begins to stop.
func (s *Server) serveOn(l net.Listener, serve func(net.Listener) error) error {
	defer when(s.draining, func() { _ = l.Close() })() // serve may have closed it.
	err := serve(l)
	if background.Closed(s.draining) {
		return ErrServerStopped
	}
	return fmt.Errorf("proxy: listener %s: %w", l.Addr(), err)
}

// newHTTPServer returns a server of h that gives slow clients little.
func (s *Server) newHTTPServer(h http.Handler) *http.Server {
	return &http.Server{
		Handler:           dropSlow(showTLS(s.awaitedByStop(h)), s.cfg.HeaderTimeout),
		ConnContext:       spill.WithConn,
		ReadHeaderTimeout: s.cfg.HeaderTimeout,
		IdleTimeout:       2 * time.Minute,
		MaxHeaderBytes:    maxHeaderBytes,
		ErrorLog:          log.New(io.Discard, "", 0), // what clients do wrong is not ours to log
	}
}

// awaitedByStop makes Stop wait for h, which may read the engine; http.Server.Close does not. It
// leaves out the JSON gateway, whose own gRPC server waits, and whose WebSockets outlast Close.
func (s *Server) awaitedByStop(h http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if !strings.HasPrefix(r.URL.Path, "/v3") {
			if background.Closed(s.draining) || !s.requests.enter() {
				http.Error(w, "the server is stopping", http.StatusServiceUnavailable)
				return
			}
			defer s.requests.leave()
		}
		h.ServeHTTP(w, r)
	})
}

// answerTimeouts is how many header timeouts a client may take to read an
// answer.
const answerTimeouts = 6

// dropSlow gives the body of a request the time that its header had, and the
// client some more to read the answer; net/http would wait for both for ever,
// and reads what the handler has left of a body. Profiles take the time that was
// asked for.
func dropSlow(h http.Handler, headerTimeout time.Duration) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		c := http.NewResponseController(w)
		var answer time.Time // never
		if !strings.HasPrefix(r.URL.Path, "/debug/") {
			answer = time.Now().Add(answerTimeouts * headerTimeout)
		}
		err := c.SetWriteDeadline(answer)
		if r.ContentLength != 0 {
			err = errors.Join(err, c.SetReadDeadline(time.Now().Add(headerTimeout)))
		}
		if err != nil {
			http.Error(w, err.Error(), http.StatusInternalServerError)
			return
		}
		h.ServeHTTP(w, r)
	})
}

// shutdownHTTP ends the HTTP servers when the requests under way have ended, or
// with ctx.
func (s *Server) shutdownHTTP(ctx context.Context) error {
	shutdowns := []func(context.Context) error{s.http.Shutdown, s.shutdownShared, s.metricsHTTP.Shutdown}
	errs := make([]error, len(shutdowns))
	var all sync.WaitGroup
	for i, shutdown := range shutdowns {
		all.Go(func() {
			err := shutdown(ctx)
			if !errors.Is(err, net.ErrClosed) { // serveOn may have closed a listener already.
				errs[i] = err
			}
		})
	}
	all.Wait()
	return errors.Join(errs...)
}
