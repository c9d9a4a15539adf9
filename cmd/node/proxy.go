package node

import (
	"context"
	"errors"
	"fmt"
	"net/url"
	"os"
	"slices"
	"sync/atomic"
	"time"

	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/cmd/config"
	"github.com/hawser-kv/hawser/placement"
	"github.com/hawser-kv/hawser/placement/client"
	placementremote "github.com/hawser-kv/hawser/placement/remote"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proxy"
	"github.com/hawser-kv/hawser/range/transport"
)

// Proxy is a running standalone proxy: a node's listeners and services over a core without a disk.
type Proxy struct {
	n     *Node
	seeds []url.URL
	conns *transport.Direct
	link  *placementremote.Link
	// member is the newest description of a member, normally the sequencer's node.
	member atomic.Pointer[placementpb.MemberDescription]
	// replacement belongs to watchCluster.
	replacement replacement
	// certificates is the temporary directory of generated certificates, or empty.
	certificates string
}

// StartProxy finds the cluster at one of the seeds, which are peer URLs, and returns when the proxy
// serves clients. Once the cluster is found, it answers probes and metrics.
func StartProxy(ctx context.Context, cfg Config, seeds []url.URL) (_ *Proxy, err error) {
	n, err := newNode(cfg)
	if err != nil {
		return nil, err
	}
	p := &Proxy{n: n, seeds: seeds}
	ctx, n.giveUp = context.WithCancel(ctx)
	defer n.giveUp()
	if err = p.start(ctx); err != nil {
		if fault := n.fault.Load(); fault != nil {
			err = *fault
		}
		p.stop()
		return nil, err
	}
	return p, nil
}

func (p *Proxy) start(ctx context.Context) error {
	n := p.n
	if err := p.listen(); err != nil {
		return err
	}
	p.conns = transport.NewDirect(n.peerNetwork())
	found, err := p.discover(ctx)
	if err != nil {
		return err
	}
	p.member.Store(found)
	p.conns.SetCluster(found.ClusterId)
	if err := p.openCore(found); err != nil {
		return err
	}
	c := n.core
	n.log.Info("joining the cluster as a proxy",
		zap.Stringer("cluster-id", placementpb.NodeID(c.ClusterID)), zap.Stringer("proxy-id", placementpb.NodeID(c.NodeID)))
	c.Watch.Start()
	ready := make(chan struct{})
	tune := n.cfg.TuneServer
	n.cfg.TuneServer = func(sc *proxy.Config) {
		p.replaceStorage(sc)
		if tune != nil {
			tune(sc)
		}
	}
	if err := n.serve(ready); err != nil {
		return err
	}
	c.Members.Observe(p.followMembers)
	p.link.Begin(c.Client)
	n.background(p.tick)
	n.background(p.watchCluster)
	n.background(n.watchMembership)
	c.watchdog().Start(n.tasks)
	// The answer follows the first cut, which says whether authentication is on.
	if _, _, err := c.current(ctx, placementpb.Unchecked); err != nil {
		return fmt.Errorf("waiting for the sequencer: %w", err)
	}
	c.Meta.contact.Heard()
	close(ready)
	return nil
}

// listen loads the certificates and opens the client ports.
func (p *Proxy) listen() (err error) {
	n := p.n
	if n.cfg.ClientAutoTLS || n.cfg.PeerAutoTLS {
		if p.certificates, err = os.MkdirTemp("", "hawser-proxy-"); err != nil {
			return fmt.Errorf("--auto-tls and --peer-auto-tls need a temporary directory; set TMPDIR: %w", err)
		}
		n.cfg.DataDir = p.certificates
	}
	// A proxy has no peer port, so the warning about client certificates on it does not apply.
	dialer := &Node{cfg: n.cfg, log: n.log}
	dialer.cfg.ClientTLS = config.Config{}.ClientTLS
	if n.peerTLS, err = dialer.certificates("peer", n.cfg.PeerTLS, n.cfg.PeerAutoTLS, n.cfg.ListenPeerURLs); err != nil {
		return err
	}
	return n.listen()
}

func (p *Proxy) openCore(found *placementpb.MemberDescription) (err error) {
	n := p.n
	_, id := newIDs()
	cc := n.coreConfig(config.Cluster{})
	if n.cfg.Tune != nil {
		n.cfg.Tune(&cc)
	}
	p.link = placementremote.NewLink(placementremote.LinkConfig{ClusterID: found.ClusterId, NodeID: id, Proxy: true, Conn: p.sequencerConn, Logger: n.log})
	n.core, err = OpenProxyCore(cc, ProxyIdentity{ClusterID: found.ClusterId, NodeID: id, Members: found.Members}, &Peers{
		Sequencer: func(*placement.Service) client.Link { return p.link }, Followed: p.link.Followed, Conn: p.conns.Conn,
	})
	if err == nil {
		n.guard = n.core.guard(n.tokens, n.cfg.ClientTLS.ClientCertAuth)
	}
	return err
}

// followMembers connects to the members of a list, and to no other node.
func (p *Proxy) followMembers(l *placementpb.NodeList) {
	urls := make(map[uint64][]string, len(l.Nodes))
	var ids []uint64
	for _, m := range l.Nodes {
		urls[m.NodeId], ids = slices.Clone(m.PeerUrls), append(ids, m.NodeId)
	}
	if err := p.conns.SetMembers(urls); err != nil {
		p.n.fail(err)
		return
	}
	p.link.SetOthers(ids)
}

func (p *Proxy) tick() {
	c := p.n.core
	t := time.NewTicker(p.n.cfg.HeartbeatInterval)
	defer t.Stop()
	for {
		select {
		case <-p.n.stopping:
			return
		case <-t.C:
			c.Cluster.Tick(c.cfg.ElectionTicks)
		}
	}
}

// ClientAddr is as Node.ClientAddr.
func (p *Proxy) ClientAddr() string { return p.n.ClientAddr() }

// Err delivers the fault that ended the proxy, if one does.
func (p *Proxy) Err() <-chan error { return p.n.failed }

// Core returns the parts of the proxy below its listeners, for tests. See OpenProxyCore.
func (p *Proxy) Core() *Core { return p.n.core }

// Close takes no new requests, ends the streams, lets running requests finish until ctx ends, and
// stops the proxy. The fault that ended it, if any, is in the chain of the error.
func (p *Proxy) Close(ctx context.Context) (err error) {
	n := p.n
	n.closeOnce.Do(func() {
		close(n.draining)
		err = n.drain(ctx)
		p.stop()
		if fault := n.fault.Load(); fault != nil {
			err = errors.Join(*fault, err)
		}
	})
	return err
}

// stop ends whatever has been started.
func (p *Proxy) stop() {
	n := p.n
	close(n.stopping)
	n.tasks.Stop()
	if n.server != nil {
		n.server.Stop()
	}
	n.closeListeners()
	if c := n.core; c != nil {
		c.Router.Stop()
		c.Cluster.Ranges.Close()
		c.Client.Stop()
		p.link.Stop()
		c.Watch.Stop()
	}
	if p.conns != nil {
		p.conns.Stop()
	}
	n.running.Wait()
	n.tasks.Wait()
	if p.certificates != "" {
		if err := os.RemoveAll(p.certificates); err != nil {
			n.log.Warn("failed to remove the generated certificates", zap.Error(err))
		}
	}
}
