package admin

import (
	"context"
	"slices"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proxy/inspect"
)

// askProxies begins to ask the standalone proxies about themselves. They have half of the caller's time.
func askProxies(ctx context.Context, inspector *inspect.Inspector) <-chan []*adminpb.ServerAnswer {
	proxies := make(chan []*adminpb.ServerAnswer, 1)
	go func() {
		asking, cancel := halfDeadline(ctx, answerTimeout)
		defer cancel()
		proxies <- inspector.Proxies(asking)
	}()
	return proxies
}

// RemoveProxy makes the cluster forget a standalone proxy that is stopped or does not answer.
func (s *nodeService) RemoveProxy(ctx context.Context, r *adminpb.RemoveProxyRequest) (*adminpb.RemoveProxyResponse, error) {
	if err := s.access.CheckRoot(ctx); err != nil {
		return nil, err
	}
	proxies := <-askProxies(ctx, s.inspector)
	i := slices.IndexFunc(proxies, func(p *adminpb.ServerAnswer) bool { return p.Id == r.Id })
	if i < 0 {
		return nil, status.Errorf(codes.NotFound, "hawser: the cluster has no proxy %x", r.Id)
	}
	if p := proxies[i]; !p.Stopped && p.Error == "" {
		return nil, status.Errorf(codes.FailedPrecondition, "hawser: proxy %q is running; stop it first", p.Name)
	}
	_, err := s.planner.ask(ctx, &placementpb.PlacementRequest{
		Action: placementpb.PlacementRequest_ACTION_CHANGE_PROXIES, Proxies: &placementpb.ProxyChange{Remove: []uint64{r.Id}},
	})
	return &adminpb.RemoveProxyResponse{}, err
}

// proxyWarnings names the proxies that have neither stopped nor answered.
func (v *clusterView) proxyWarnings() (warnings problemList) {
	for _, p := range v.proxies {
		if p.Error != "" && len(warnings) < listedNodes {
			warnings.add("proxy-down", "hawser node remove "+placementpb.NodeID(p.Id).String(),
				"Proxy %q does not answer. Start it again, or remove it if it is gone for good.", p.Name)
		}
	}
	return warnings
}
