package embed

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"os/exec"
	"strings"
	"time"
)

// startWithin bounds how long a server may take until it serves.
const startWithin = time.Minute

// Etcd is a running server: all members of a cluster.
type Etcd struct {
	Server *Server

	members []*member
	// proxy and churn are nil without HAWSER_KUBE_CHURN.
	proxy, churn *member
	errs         chan error
}

// Server has etcd's way to ask whether a server serves, and where.
type Server struct {
	etcd  *Etcd
	ready chan struct{}
}

// StartEtcd starts a server and waits until all its members serve.
func StartEtcd(cfg *Config) (*Etcd, error) {
	if !cfg.ClientTLSInfo.Empty() {
		return nil, errors.New("this package starts no servers with TLS")
	}
	if cfg.ZapLoggerBuilder != nil {
		if err := cfg.ZapLoggerBuilder(cfg); err != nil {
			return nil, err
		}
	}
	l, err := layoutFromEnvironment()
	if err != nil {
		return nil, err
	}
	e := &Etcd{errs: make(chan error, 2*l.members+2)}
	e.Server = &Server{etcd: e, ready: make(chan struct{})}
	if err := e.start(cfg, l); err != nil {
		e.Close()
		return nil, err
	}
	close(e.Server.ready)
	return e, nil
}

func (e *Etcd) start(cfg *Config, l layout) error {
	var cluster []string
	for i := range l.members {
		m, err := newMember(fmt.Sprintf("n%d", i+1))
		if err != nil {
			return err
		}
		e.members = append(e.members, m)
		cluster = append(cluster, m.name+"="+m.peer.url())
	}
	for _, m := range e.members {
		if err := m.start(cfg, l, strings.Join(cluster, ","), e.errs); err != nil {
			return err
		}
	}
	ctx, cancel := context.WithTimeout(context.Background(), startWithin)
	defer cancel()
	for _, m := range e.members {
		if err := m.awaitReady(ctx); err != nil {
			return err
		}
	}
	if len(l.splits) == 0 {
		return nil
	}
	split := exec.CommandContext(ctx, l.binary, append([]string{"range", "split", "--endpoints", e.members[0].client.address}, l.splits...)...)
	if out, err := split.CombinedOutput(); err != nil {
		return fmt.Errorf("split the keyspace: %w\n%s", err, out)
	}
	if l.churn != "" {
		return e.startChurn(ctx, cfg, l)
	}
	return nil
}

// startChurn starts the proxy, and the process that changes the ranges through it.
func (e *Etcd) startChurn(ctx context.Context, cfg *Config, l layout) (err error) {
	if e.proxy, err = newMember("proxy"); err != nil {
		return err
	}
	args := []string{"proxy", "--log-level=error", "--join", e.members[0].peer.url(), "--listen-client-urls", e.proxy.client.url()}
	if d := cfg.WatchProgressNotifyInterval; d != 0 {
		args = append(args, "--watch-progress-notify-interval="+d.String())
	}
	if err := e.proxy.run(cfg, l.binary, args, e.errs); err != nil {
		return err
	}
	if err := e.proxy.awaitReady(ctx); err != nil {
		return err
	}
	if e.churn, err = newMember("churn"); err != nil {
		return err
	}
	return e.churn.run(cfg, l.churn, []string{e.proxy.client.address}, e.errs)
}

// Close kills all processes and waits for their end.
func (e *Etcd) Close() {
	for _, m := range append([]*member{e.churn, e.proxy}, e.members...) {
		if m != nil {
			m.kill()
		}
	}
	close(e.errs)
}

// Err has an error for each member that ended by itself.
func (e *Etcd) Err() <-chan error { return e.errs }

// ReadyNotify is closed when the server serves.
func (s *Server) ReadyNotify() <-chan struct{} { return s.ready }

// Stop does nothing: Close ends the processes.
func (*Server) Stop() {}

// Cluster is here because etcd has the addresses there.
func (s *Server) Cluster() *Server { return s }

// ClientURLs are where clients reach the members, or the proxy.
func (s *Server) ClientURLs() []string {
	if p := s.etcd.proxy; p != nil {
		return []string{p.client.url()}
	}
	var urls []string
	for _, m := range s.etcd.members {
		urls = append(urls, m.client.url())
	}
	return urls
}

func (m *member) awaitReady(ctx context.Context) error {
	again := time.NewTicker(10 * time.Millisecond)
	defer again.Stop()
	for {
		request, err := http.NewRequestWithContext(ctx, http.MethodGet, m.client.url()+"/readyz", nil)
		if err != nil {
			return err
		}
		response, err := http.DefaultClient.Do(request)
		if err == nil {
			_ = response.Body.Close() // its status says all
			if response.StatusCode == http.StatusOK {
				return nil
			}
		}
		select {
		case <-again.C:
		case <-m.process.Exited():
			return fmt.Errorf("%s ended before it served", m.name)
		case <-ctx.Done():
			return fmt.Errorf("%s does not serve within %s", m.name, startWithin)
		}
	}
}
