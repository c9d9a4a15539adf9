package node

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"time"

	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/cmd/config"
	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/placement/client"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// This file keeps a standalone proxy's record in the cluster's list of proxies.

// leaveTimeout is how long a proxy that stops waits for the cluster to note that.
const leaveTimeout = 1500 * time.Millisecond

// defaultProxyName is the same at the next start on this machine and port, and differs from that of any other proxy.
func defaultProxyName(listener net.Addr) string {
	host, _ := os.Hostname() // The port remains.
	if tcp, ok := listener.(*net.TCPAddr); ok {
		return fmt.Sprintf("%s:%d", host, tcp.Port)
	}
	return host + ":" + listener.String()
}

// record returns this run of the proxy, as the cluster is to know it.
func (p *Proxy) record() *placementpb.Proxy {
	return &placementpb.Proxy{Id: p.front.NodeID, Name: p.cfg.Name, Release: config.Version, ClientUrls: config.URLStrings(p.cfg.AdvertiseClientURLs)}
}

// proxiesWithSelf returns the cluster's proxies, with this one even if it is not on record.
func (p *Proxy) proxiesWithSelf() placementpb.ProxyList {
	return p.front.Proxies.List().With(&placementpb.ProxyChange{Set: []*placementpb.Proxy{p.record()}})
}

// register puts the proxy on record, and keeps it there: the cluster may get its list only with an upgrade, and a proxy that
// was taken to be gone may return. Only the first registration replaces the earlier runs of its name, so two proxies that
// share one do not displace each other for ever.
func (p *Proxy) register(ctx context.Context) error {
	f, isFirst := p.front, true
	ensure := func(ctx context.Context) error {
		listed := f.Proxies.List()
		if f.Version.Current() < placementpb.ProxiesVersion || listed.Get(f.NodeID) != nil {
			return nil
		}
		change := &placementpb.ProxyChange{Set: []*placementpb.Proxy{p.record()}}
		if isFirst {
			change.Remove = listed.Named(p.cfg.Name)
		}
		isFirst = false
		return p.changeProxies(ctx, change)
	}
	if err := ensure(ctx); err != nil {
		return fmt.Errorf("join the cluster's list of proxies: %w", err)
	}
	p.tasks.Every(p.cfg.ElectionTimeout, func(*background.Task) {
		if p.serving.Err() != nil {
			return
		}
		if err := ensure(p.serving); err != nil && p.serving.Err() == nil {
			p.fail(fmt.Errorf("join the cluster's list of proxies: %w", err))
		}
	})
	return nil
}

// leave tells the cluster that the proxy has no clients any more. The cluster forgets one that was given no name.
func (p *Proxy) leave() {
	f := p.front
	if f.Proxies.List().Get(f.NodeID) == nil || f.Members.Excluded() != nil {
		return
	}
	change := &placementpb.ProxyChange{Remove: []uint64{f.NodeID}}
	if p.isNamed {
		record := p.record()
		record.Stopped = true
		change.Set = append(change.Set, record)
	}
	ctx, cancel := context.WithTimeout(context.Background(), leaveTimeout)
	defer cancel()
	if err := p.changeProxies(ctx, change); err != nil {
		p.log.Warn("failed to tell the cluster of the stop; it lists this proxy as not answering", zap.Error(err))
	}
}

// changeProxies repeats a change until it is committed or rejected, or ctx ends.
func (p *Proxy) changeProxies(ctx context.Context, c *placementpb.ProxyChange) error {
	request := &placementpb.PlacementRequest{Action: placementpb.PlacementRequest_ACTION_CHANGE_PROXIES, Proxies: c, Permit: placementpb.Unchecked}
	for {
		result, err := placementAdmin{p.front, p.process}.Ask(ctx, request)
		switch {
		case err != nil || result.Refused:
		case result.Outcome == placementpb.PlacementOutcome_PLACEMENT_OUTCOME_DONE:
			return nil
		default:
			return errors.New(result.Message)
		}
		if !background.Sleep(ctx, client.RetryPause) {
			return ctx.Err()
		}
	}
}
