package node

import (
	"context"
	"errors"
	"fmt"
	"net/url"
	"os"
	"slices"
	"sync"

	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/cmd/config"
	"github.com/hawser-kv/hawser/cmd/tlsport"
	"github.com/hawser-kv/hawser/placement/client"
	"github.com/hawser-kv/hawser/placement/membership"
	"github.com/hawser-kv/hawser/placement/remote"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/range/transport"
)

// Proxy is a running standalone proxy: a node's listeners and services over a frontend alone.
type Proxy struct {
	*process
	// id is new at each start.
	id uint64
	// clusterID is that of the members whose settings the proxy has taken.
	clusterID uint64
	// isNamed: the operator has given the proxy its name.
	isNamed  bool
	briefing briefing
	cluster  *membership.FoundCluster
	conns    *transport.Direct
	link     *remote.Link
	// introductions lengthens the timeouts after which a connection is replaced. The pointer keeps the type comparable.
	introductions *sync.Map // of *background.Patience, by member
	// certificateDir is the temporary directory of generated certificates, or empty.
	certificateDir string
}

// StartProxy finds the cluster at one of the seeds, which are peer URLs, and returns when the proxy
// serves clients. Once the cluster is found, it answers probes and metrics.
func StartProxy(ctx context.Context, cfg Config, seeds []url.URL) (*Proxy, error) {
	name, advertised := cfg.Name, cfg.AdvertiseClientURLs
	cfg, clusterID, err := withMemberSettings(ctx, cfg, config.URLStrings(seeds))
	if err != nil {
		return nil, err
	}
	p, err := newProxy(cfg)
	if err != nil {
		return nil, fmt.Errorf("%w (a proxy without --auth-token takes the members', and needs its key files at the same paths)", err)
	}
	p.clusterID, p.isNamed = clusterID, name != ""
	p.cfg.AdvertiseClientURLs = advertised // Unlike those of a member, they have no default.
	p.divideMemory(false)
	if err = p.run(ctx, func(ctx context.Context) error { return p.begin(ctx, seeds) }); err != nil {
		p.stop()
		return nil, err
	}
	return p, nil
}

// newProxy returns a proxy of which nothing runs yet.
func newProxy(cfg Config) (*Proxy, error) {
	n, err := newProcess(cfg)
	if err != nil {
		return nil, err
	}
	n.diskless = true
	return &Proxy{process: n, id: newID(), introductions: new(sync.Map)}, nil
}

// begin starts everything, and returns when the sequencer has answered and the cluster knows the proxy.
func (p *Proxy) begin(ctx context.Context, seeds []url.URL) error {
	if err := p.openPeerTLS(); err != nil {
		return err
	}
	if err := p.listen(); err != nil {
		return err
	}
	if !p.isNamed {
		p.cfg.Name = defaultProxyName(p.listeners[0].Addr())
	}
	p.cfg.Name = validText(p.cfg.Name)
	p.beginBriefings()
	if err := p.findCluster(ctx, config.URLStrings(seeds)); err != nil {
		return err
	}
	p.openFrontend(p.cluster.Description())
	f := p.front
	p.log.Info("joining the cluster as a proxy",
		zap.Stringer("cluster-id", placementpb.NodeID(f.ClusterID)), zap.Stringer("proxy-id", placementpb.NodeID(f.NodeID)))
	// The inspector's first call must reach a member, or the cluster would not know this proxy while it has clients.
	f.Members.Observe(p.followMembers)
	if err := p.serveWithoutData(); err != nil {
		return err
	}
	p.link.Begin(f.Client)
	StartProxyTasks(p.tasks, f, p.cluster, p.fail)
	if err := runTask(ctx, f.AwaitSequencer); err != nil {
		return err
	}
	if err := p.awaitLogins(ctx); err != nil {
		return err
	}
	return p.register(ctx)
}

// openPeerTLS loads the certificates for the calls to members, and makes a place for generated ones.
func (p *Proxy) openPeerTLS() (err error) {
	if p.cfg.ClientAutoTLS || p.cfg.PeerAutoTLS {
		if p.certificateDir, err = os.MkdirTemp("", "hawser-proxy-"); err != nil {
			return fmt.Errorf("--auto-tls and --peer-auto-tls need a temporary directory; set TMPDIR: %w", err)
		}
		p.cfg.DataDir = p.certificateDir
	}
	return p.openPort(&p.peerTLS, "peer", p.cfg.PeerTLS, p.cfg.PeerAutoTLS, p.cfg.ListenPeerURLs, tlsport.PeerRole{Calls: true})
}

// openFrontend opens the parts that serve clients, for the cluster that was found.
func (p *Proxy) openFrontend(found *placementpb.MemberDescription) {
	cc := CoreConfig{FrontendConfig: p.frontendConfig()}
	if p.cfg.Tune != nil {
		p.cfg.Tune(&cc)
	}
	p.link = remote.NewLink(remote.LinkConfig{
		ClusterID: found.ClusterId, NodeID: p.id, Proxy: true, Conn: p.sequencerConn, Pacer: p.pacer, Logger: p.log,
	})
	p.use(OpenProxyFrontend(cc.FrontendConfig, found.ClusterId, p.id, found.Members, proxyNetwork{p.conns, p.link}))
}

// proxyNetwork is the Network of a standalone proxy, which has no peer port and does not measure its link.
type proxyNetwork struct {
	*transport.Direct
	link *remote.Link
}

func (n proxyNetwork) Sequencer() client.Link           { return n.link }
func (n proxyNetwork) Followed() (nodeID, epoch uint64) { return n.link.Followed() }
func (proxyNetwork) CanListen() error                   { return nil }
func (proxyNetwork) Congested() bool                    { return false }
func (proxyNetwork) Received(uint64) uint64             { return 0 }

// followMembers connects to the members of a list, and to no other node.
func (p *Proxy) followMembers(l *placementpb.NodeList) {
	urls := make(map[uint64][]string, len(l.Nodes))
	var ids []uint64
	for _, m := range l.Nodes {
		urls[m.NodeId], ids = slices.Clone(m.PeerUrls), append(ids, m.NodeId)
	}
	if err := p.conns.SetMembers(urls); err != nil {
		p.fail(err)
		return
	}
	p.link.SetOthers(ids)
}

// Close takes no new requests, ends the streams, lets running requests finish until ctx ends, and
// stops the proxy. The fault that ended it, if any, is in the chain of the error.
func (p *Proxy) Close(ctx context.Context) (err error) {
	p.closeOnce.Do(func() {
		err = p.drain(ctx)
		var farewells sync.WaitGroup
		farewells.Go(p.announceStop)
		farewells.Go(p.leave)
		farewells.Wait()
		p.stop()
		if fault := p.fault.Load(); fault != nil {
			err = errors.Join(*fault, err)
		}
	})
	return err
}

// stop ends whatever has been started.
func (p *Proxy) stop() {
	close(p.stopping)
	p.endServing()
	p.tasks.Stop()
	if p.server != nil {
		p.server.Stop()
	}
	p.closeListeners()
	if c := p.front; c != nil {
		c.Router.Stop()
		c.Keyspace.Ranges.Close()
		c.Client.Stop()
		p.link.Stop()
	}
	if p.conns != nil {
		p.conns.Stop()
	}
	p.running.Wait()
	p.tasks.Wait()
	if p.certificateDir != "" {
		if err := os.RemoveAll(p.certificateDir); err != nil {
			p.log.Warn("failed to remove the generated certificates", zap.Error(err))
		}
	}
}
