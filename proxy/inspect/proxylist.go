package inspect

import (
	"cmp"
	"context"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

func listedProxy(p *placementpb.Proxy) *adminpb.ServerAnswer {
	return &adminpb.ServerAnswer{Id: p.Id, Name: p.Name, Proxy: true, Release: p.Release, Stopped: p.Stopped}
}

// unreachedProxies returns an empty sample for each proxy that should run, and is not among some samples.
func (x *Inspector) unreachedProxies(samples []*adminpb.ServerSample) (silent []*adminpb.ServerSample) {
	reached := make(map[uint64]bool, len(samples))
	for _, s := range samples {
		reached[s.Server.Id] = true
	}
	for _, p := range x.cfg.Proxies() {
		if !p.Stopped && !reached[p.Id] {
			server := listedProxy(p)
			server.Error = noAnswer
			server.Lapsed = hasLapsed(p.Id, samples)
			silent = append(silent, &adminpb.ServerSample{Server: server})
		}
	}
	return silent
}

// withProxies adds to the proxies at the end of some samples, which ascend by id.
func withProxies(samples, proxies []*adminpb.ServerSample) []*adminpb.ServerSample {
	all := append(samples, proxies...)
	if first := slices.IndexFunc(all, func(s *adminpb.ServerSample) bool { return s.Server.Proxy }); first >= 0 {
		slices.SortFunc(all[first:], func(a, b *adminpb.ServerSample) int { return cmp.Compare(a.Server.Id, b.Server.Id) })
	}
	return all
}

// gatherFromAll is gather for a request that must reach every server. It repeats the request for up to answerTimeout while a
// proxy that has not lapsed polls no member, as after a member's restart.
func (x *Inspector) gatherFromAll(ctx context.Context, r *adminpb.SampleRequest) []*adminpb.ServerSample {
	began := time.Now()
	for {
		samples := x.gatherReached(ctx, r)
		silent := x.unreachedProxies(samples)
		mayServe := slices.ContainsFunc(silent, func(s *adminpb.ServerSample) bool { return !s.Server.Lapsed })
		if !mayServe || time.Since(began) >= answerTimeout || !background.Sleep(ctx, pollPause) {
			return withProxies(samples, silent)
		}
	}
}

// Proxies asks the standalone proxies about themselves, and returns all of them by name.
func (x *Inspector) Proxies(ctx context.Context) []*adminpb.ServerAnswer {
	var servers []*adminpb.ServerAnswer
	for _, s := range x.gather(ctx, &adminpb.SampleRequest{}) {
		servers = append(servers, s.Server)
	}
	return x.ProxiesAmong(servers)
}

// ProxiesAmong is Proxies from the answers of all servers to another request.
func (x *Inspector) ProxiesAmong(servers []*adminpb.ServerAnswer) (proxies []*adminpb.ServerAnswer) {
	listed := x.cfg.Proxies()
	for _, s := range servers {
		if s.Proxy && !listed.Get(s.Id).GetStopped() {
			proxies = append(proxies, proto.CloneOf(s))
		}
	}
	for _, p := range listed {
		if p.Stopped {
			proxies = append(proxies, listedProxy(p))
		}
	}
	for _, p := range proxies {
		record := listed.Get(p.Id) // There is none before the cluster has placementpb.ProxiesVersion.
		p.Release, p.ClientUrls = cmp.Or(p.Release, record.GetRelease()), record.GetClientUrls()
	}
	slices.SortFunc(proxies, func(a, b *adminpb.ServerAnswer) int {
		return cmp.Or(cmp.Compare(a.Name, b.Name), cmp.Compare(a.Id, b.Id))
	})
	return proxies
}
