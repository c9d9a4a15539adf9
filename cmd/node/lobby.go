package node

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"slices"
	"strings"
	"time"

	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/proxy"
)

// lobbyHeaderTimeout is how long a prober may take to send its request.
const lobbyHeaderTimeout = 10 * time.Second

// lobby answers health probes while the node has no open data. It has listeners of its own, because
// a server closes those that it has served.
type lobby struct {
	*process
	web *http.Server
}

// openLobby starts to answer. reason says why the node is not ready.
func openLobby(cfg Config, reason func() string) (*lobby, error) {
	p, err := newProcess(cfg)
	if err != nil {
		return nil, err
	}
	if err := p.listen(); err != nil {
		return nil, err
	}
	l := &lobby{process: p, web: &http.Server{ReadHeaderTimeout: lobbyHeaderTimeout, IdleTimeout: lobbyHeaderTimeout, ErrorLog: zap.NewStdLog(zap.NewNop())}}
	l.web.Handler = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/livez" || strings.HasPrefix(r.URL.Path, "/livez/") {
			fmt.Fprintln(w, "ok")
			return
		}
		http.Error(w, "not a member of a cluster: "+reason(), http.StatusServiceUnavailable)
	})
	l.web.Protocols = new(http.Protocols)
	l.web.Protocols.SetHTTP1(true)
	l.web.Protocols.SetUnencryptedHTTP2(true)
	l.serveAll(slices.Concat(p.listeners, p.webListeners, p.metricsListeners), func(listener net.Listener) error {
		return l.web.Serve(proxy.WithoutGRPC(listener, lobbyHeaderTimeout))
	})
	return l, nil
}

func (l *lobby) serveAll(listeners []net.Listener, serve func(net.Listener) error) {
	for _, listener := range listeners {
		l.running.Go(func() { _ = serve(listener) }) // It ends with close.
	}
}

func (l *lobby) close() {
	_ = l.web.Close() // Its errors are those of closing listeners.
	l.closeListeners()
	l.running.Wait()
	// The reload of TLS files must not write the revocations beside the node's own.
	l.tasks.Stop()
	l.tasks.Wait()
}

// Idle answers health probes for a removed member until ctx ends. A member with --join must not
// exit when it is removed, because a supervisor would restart it and it would join again.
func Idle(ctx context.Context, cfg Config) error {
	l, err := openLobby(cfg, func() string { return "this member was removed; it joins again if it is restarted" })
	if err != nil {
		return err
	}
	defer l.close()
	<-ctx.Done()
	return nil
}
