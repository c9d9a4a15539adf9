package node

import (
	"errors"
	"net"
	"net/http"

	"github.com/hawser-kv/hawser/cmd/config"
	"github.com/hawser-kv/hawser/internal/durable"
	"github.com/hawser-kv/hawser/internal/scratch"
	"github.com/hawser-kv/hawser/proxy"
	"github.com/hawser-kv/hawser/proxy/admin"
)

// memberStorage is the proxy.Storage of a member.
type memberStorage struct {
	*Core
	admin.Replicas
	proxy.Readiness
}

func (s memberStorage) ProbeRead() error { return s.engine.ProbeRead(durable.NodeKey("founding")) }

// serveData is serve for a member.
func (n *Node) serveData() error {
	c := n.core
	n.peerTLS.ReachedAt(func() []string { return c.Members.List().Get(c.NodeID).GetPeerUrls() })
	n.startInspector(c.events)
	return n.serve(&c.Meta, memberStorage{c, localReplicas{c.Ranges, c}, readiness{c}}, max(n.cfg.QuotaBackendBytes, 0), c.scratch.forResponses(c.log), func(*proxy.Config) {})
}

// serve starts answering probes and metrics. Clients are served once n.ready is closed. The arguments are the
// parts of proxy.Config in which a member and a standalone proxy differ, and adapt changes any other.
func (n *process) serve(meta proxy.Meta, storage proxy.Storage, quotaBytes int64, spill scratch.Space, adapt func(*proxy.Config)) error {
	c := n.front
	keepaliveInterval, keepaliveTimeout := n.cfg.ServerKeepalive()
	debug := http.NotFoundHandler()
	if n.cfg.EnablePprof {
		debug = http.HandlerFunc(serveProfile)
		enableMutexProfile()
	}
	sc := proxy.Config{
		Guard: n.guard, Passwords: n.passwords,
		ClusterID: c.ClusterID, MemberID: c.NodeID, Members: c.Members,
		Version: config.Version, ClusterVersion: clusterVersion{c.Version, c.Client},
		Policy: c.Policy, Limiter: &c.Policy.Limiter, History: c.Policy.Meters,
		Router: c.Router, Admission: c.Keyspace.Admission,
		Role: c.Standby.Gate, AddOns: AddOns(c.Standby.Gate, &c.Gates.Moves),
		Watches: proxy.WatchSource{
			Service: c.Watch, Current: c.currentOrLocal, Known: c.knownRevision,
			Versions: c.Keyspace.History,
		},
		Meta: meta, Storage: storage, Inspector: n.inspector, Alarms: c.Alarms, Backups: c.BackupSource(),
		Cluster: placementAdmin{c, n}, Follower: followCalls{process: n},
		Metrics: n.metrics, Logger: n.log, Ready: n.ready, Debug: debug, Embedded: n.endpoint,
		Settings: proxy.Settings{
			QuotaBytes: quotaBytes, Scratch: spill,
			MaxRequestBytes: n.cfg.MaxRequestBytes, MaxTxnOps: n.cfg.MaxTxnOps, MaxConcurrentStreams: n.cfg.MaxConcurrentStreams,
			KeepaliveMinTime: n.cfg.GRPCKeepAliveMinTime, KeepaliveInterval: keepaliveInterval, KeepaliveTimeout: keepaliveTimeout,
			RequestTimeout: requestTimeout(n.cfg.ElectionTimeout), ElectionTimeout: n.cfg.ElectionTimeout, Grid: n.tasks.Grid(),
			ExtensiveMetrics: n.cfg.Metrics == "extensive", SlowRequest: n.cfg.WarningUnaryRequestDuration,
			NoGateway: n.cfg.NoGRPCGateway, NoConsole: n.cfg.NoConsole, Origins: n.cfg.CORS, Hosts: n.cfg.HostWhitelist,
		},
	}
	if err := configureObservers(&sc, &n.cfg.Config); err != nil {
		return err
	}
	adapt(&sc)
	if n.cfg.TuneServer != nil {
		n.cfg.TuneServer(&sc)
	}
	server, err := proxy.NewServer(sc)
	if err != nil {
		return err
	}
	n.server = server
	n.export(c.Policy.collect, c.collectFollow, c.collectMoves, c.collectOutages, c.collectClock)
	clients := server.Serve
	if len(n.webListeners) > 0 {
		clients = server.ServeGRPC
	}
	n.serveOn(n.listeners, clients)
	n.serveOn(n.webListeners, server.ServeHTTP1)
	n.serveOn(n.metricsListeners, server.ServeMetrics)
	return nil
}

// serveOn serves each of ls; one that fails ends the node.
func (n *process) serveOn(ls []net.Listener, serve func(net.Listener) error) {
	for _, l := range ls {
		n.running.Go(func() {
			if err := serve(l); err != nil && !errors.Is(err, proxy.ErrServerStopped) {
				n.fail(err)
			}
		})
	}
}
