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
	return &placementpb.Proxy{
		Id: p.id, Name: p.cfg.Name, Release: config.Version,
		ClientUrls: config.URLStrings(p.cfg.AdvertiseClientURLs), LapseMs: uint64(p.lapsesAfter().Milliseconds()),
	}
}

// proxiesWithSelf returns the cluster's proxies, with this one even if it is not on record.
func (p *Proxy) proxiesWithSelf() placementpb.ProxyList {
	return p.front.Proxies.List().With(&placementpb.ProxyChange{Set: []*placementpb.Proxy{p.record()}})
}

// ProxyRegistration puts one run of a proxy on record. The server and the simulation both use it, from one task at a time.
type ProxyRegistration struct {
	Front  *Frontend
	Record *placementpb.Proxy

	hasRegistered bool
}

// Ensure registers the proxy, unless it is on record or the cluster has no list yet. Only the first registration replaces the
// earlier runs of its name, so two proxies that share one do not displace each other for ever.
func (r *ProxyRegistration) Ensure(t *background.Task) error {
	listed := r.Front.Proxies.List()
	if r.Front.Version.Current() < placementpb.ProxiesVersion || listed.Get(r.Record.Id) != nil {
		return nil
	}
	change := &placementpb.ProxyChange{Set: []*placementpb.Proxy{r.Record}}
	if !r.hasRegistered {
		change.Remove = listed.Named(r.Record.Name)
	}
	r.hasRegistered = true
	if err := r.Front.ChangeProxies(t, change); err != nil {
		return fmt.Errorf("join the cluster's list of proxies: %w", err)
	}
	return nil
}

// Keep repeats Ensure until t stops: the cluster may get its list only with an upgrade, and a proxy that was taken to be gone may return.
func (r *ProxyRegistration) Keep(t *background.Task, fail func(error)) {
	cfg := r.Front.cfg
	for t.Sleep(t.OnGrid(time.Duration(cfg.ElectionTicks) * cfg.Tick)) {
		if err := r.Ensure(t); err != nil && !t.Stopped() {
			fail(err)
		}
	}
}

// register puts the proxy on record, and keeps it there while it serves.
func (p *Proxy) register(ctx context.Context) error {
	r := &ProxyRegistration{Front: p.front, Record: p.record()}
	if err := runTask(ctx, r.Ensure); err != nil {
		return err
	}
	p.tasks.Exec(func() {
		background.Run(p.serving, func(t *background.Task) { r.Keep(t, p.fail) })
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
	if err := runTask(ctx, func(t *background.Task) error { return f.ChangeProxies(t, change) }); err != nil {
		p.log.Warn("failed to tell the cluster of the stop; it lists this proxy as not answering", zap.Error(err))
	}
}

// ChangeProxies repeats a change of their list until it is committed or rejected, or t stops.
func (f *Frontend) ChangeProxies(t *background.Task, c *placementpb.ProxyChange) error {
	request := &placementpb.PlacementRequest{Action: placementpb.PlacementRequest_ACTION_CHANGE_PROXIES, Proxies: c, Permit: placementpb.Unchecked}
	for {
		result, err := background.Await(t, background.Forever, func(done func(*placementpb.PlacementResult, error)) func() {
			return f.Client.Placement(request, done)
		})
		switch {
		case err != nil || result.Refused:
		case result.Outcome == placementpb.PlacementOutcome_PLACEMENT_OUTCOME_DONE:
			return nil
		default:
			return errors.New(result.Message)
		}
		if !t.Sleep(client.RetryPause) {
			return context.Canceled
		}
	}
}
