package node

import (
	"fmt"

	"github.com/hawser-kv/hawser/internal/availability"
	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/placement/client"
	"github.com/hawser-kv/hawser/placement/membership"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proxy/keyspace"
	"github.com/hawser-kv/hawser/proxy/quota"
	"github.com/hawser-kv/hawser/proxy/remote"
)

// OpenProxyFrontend wires the parts of a standalone proxy. nodeID must be new at each start, and no
// member's. The caller starts Client and the tasks.
func OpenProxyFrontend(cfg FrontendConfig, clusterID, nodeID uint64, members *placementpb.NodeList, network Network) (f *Frontend) {
	cfg.Router.EnsureDefaults()
	s := openSession(&cfg, newIdentity(&cfg, clusterID, nodeID, nil, members), network, nil, client.Config{
		FirstSession: 1, Cut: func(cut *placementpb.Cut) { f.serveCut(cut) },
		Refused: func(reason placementpb.RefusalReason) {
			if reason == placementpb.RefusalReason_REFUSAL_REASON_CLUSTER_VERSION {
				f.Members.Exclude(fmt.Errorf("the cluster version is above %d, the highest that this release supports: upgrade the proxy", placementpb.MaxVersion))
			}
		},
		// A proxy has no replica, and revokes no expired leases.
		Range: func(uint64, *placementpb.FromSequencer) {}, NewSession: func(_, _ uint64) {}, SplitOrdered: func(*placementpb.SplitOrder) {},
		LeasesExpired: func([]int64) {}, Heartbeat: func(uint64, *placementpb.Heartbeat) {},
	})
	noData := localData{load: func() *placementpb.NodeLoad { return nil }, quota: quota.NewNode(quota.NodeConfig{}), lowSpace: func() bool { return false }, moved: func(uint64, string, bool) {}}
	f = openFrontend(s, noData, keyspace.Config{Router: cfg.Router, History: &remote.History{}, Local: keyspace.NoData{}})
	f.Outages = availability.NewMonitor(monitorConfig(f))
	return f
}

// StartProxyTasks starts all background work of a standalone proxy, except its ProxyRegistration. The server and the simulation
// both call it. fail is told of a fault that must end the proxy.
func StartProxyTasks(g *background.Group, f *Frontend, cluster *membership.FoundCluster, fail func(error)) {
	g.Every(f.cfg.Tick, func(*background.Task) { f.Keyspace.Tick(f.cfg.ElectionTicks) })
	f.cfg.startMonitor(g, func() (uint64, bool) { return 0, false }, func() []uint64 { return nil })
	f.Watch.StartTasks(g)
	cluster.Start(g, f.Members.View, f.Meta.Leader, fail)
	f.Members.Start(g, fail)
	f.Policy.Start(g)
	f.watchdog().Start(g)
	f.Outages.Start(g)
	f.cfg.Ceiling.Start(g)
}
