package node

import (
	"fmt"

	"github.com/hawser-kv/hawser/availability"
	"github.com/hawser-kv/hawser/background"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/placement/client"
	"github.com/hawser-kv/hawser/placement/discovery"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/proxy"
	"github.com/hawser-kv/hawser/proxy/remote"
)

// ProxyIdentity says which cluster a standalone proxy serves.
type ProxyIdentity struct {
	// NodeID must be new at each start, and no member's.
	ClusterID, NodeID uint64
	Members           *placementpb.NodeList
}

// OpenProxyFrontend wires the parts of a standalone proxy. Of cfg it uses the settings of those
// parts, and of peers Sequencer, Followed, Conn and TuneKeyspace. The caller starts Client and the tasks.
func OpenProxyFrontend(cfg CoreConfig, id ProxyIdentity, peers *Peers) (*Frontend, error) {
	cfg.ensureDefaults()
	cfg.Router.NewHashSorter = func() mvcc.Sorter { return nil }
	cfg.Router.ReadLatest = func([]rangepb.Piece, func(mvcc.View) error) error { return &rangepb.Error{Kind: rangepb.Unresolved} }
	f := newFrontend(cfg, id.ClusterID, id.NodeID, nil)
	f.peers = peers
	f.knowMembers(nil, id.Members)
	f.followMeta()
	err := f.openSession(client.Config{
		FirstSession: 1, Link: peers.Sequencer(nil), Cut: f.serveCut,
		Outdated: func() {
			f.Members.Exclude(fmt.Errorf("the cluster version is above %d, the highest that this release supports: upgrade the proxy", placementpb.MaxVersion))
		},
		Range: func(uint64, *placementpb.FromSequencer) {}, NewSession: func(_, _ uint64) {},
	})
	if err != nil {
		return nil, err
	}
	f.Alarms = proxyAlarms(f.NodeID, f.Client)
	if err := f.openKeyspace(proxy.KeyspaceConfig{Admission: cfg.Requests, History: &remote.History{}}); err != nil {
		return nil, err
	}
	f.Outages = availability.NewMonitor(monitorConfig(f))
	return f, nil
}

// StartProxyTasks starts all background work of a standalone proxy. The server and the simulation
// both call it. fail is told of a fault that must end the proxy.
func StartProxyTasks(g *background.Group, f *Frontend, cluster *discovery.Cluster, fail func(error)) {
	g.Every(f.cfg.Store.TickInterval, func(*background.Task) { f.Keyspace.Tick(f.cfg.ElectionTicks) })
	startMonitor(g, &f.cfg, func() (uint64, bool) { return 0, false }, nil)
	f.Watch.StartTasks(g)
	cluster.Start(g, f.Members.View, f.Meta.Leader, fail)
	f.Members.Start(g, fail)
	f.Policy.Start(g)
	f.watchdog().Start(g)
	f.Outages.Start(g)
	f.cfg.Ceiling.Start(g)
}
