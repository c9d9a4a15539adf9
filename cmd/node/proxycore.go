package node

import (
	"cmp"
	"fmt"

	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/cmd/config"
	"github.com/hawser-kv/hawser/placement/auth"
	"github.com/hawser-kv/hawser/placement/client"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proxy"
	"github.com/hawser-kv/hawser/proxy/remote"
)

// ProxyIdentity says which cluster a standalone proxy serves.
type ProxyIdentity struct {
	// NodeID must be new at each start, and no member's.
	ClusterID, NodeID uint64
	Members           *placementpb.NodeList
}

// OpenProxyCore wires a Core without a disk. It has Client, Auth, Alarms, Version, Meta, Members,
// Cluster, Frontier, Watch and Router, and its other parts are nil. Of cfg it uses the settings of
// those parts, and of peers Sequencer, Followed, Conn and TuneKeyspace. The caller starts Client
// and calls Tick.
func OpenProxyCore(cfg CoreConfig, id ProxyIdentity, peers *Peers) (_ *Core, err error) {
	if cfg.Logger == nil {
		cfg.Logger = zap.NewNop()
	}
	cfg.ElectionTicks = cmp.Or(cfg.ElectionTicks, 10)
	cfg.MaxVersion = cmp.Or(cfg.MaxVersion, placementpb.MaxVersion)
	cfg.Store.TickInterval = cmp.Or(cfg.Store.TickInterval, config.DefaultHeartbeatInterval)
	cfg.Router.EnsureDefaults()
	c := &Core{ClusterID: id.ClusterID, NodeID: id.NodeID, cfg: cfg, log: cfg.Logger, peers: peers, Auth: auth.NewCopy()}
	c.Version.core = c
	c.Members = newMembers(c.NodeID, nil, id.Members)
	c.Members.policy = cfg.MemberPolicy
	c.Meta.nodeID, c.Meta.members, c.Meta.followed = c.NodeID, c.Members, peers.Followed
	c.Meta.voters.Store(new([]uint64))
	c.Client, err = client.New(client.Config{
		ClusterID: c.ClusterID, NodeID: c.NodeID, FirstSession: 1, Link: peers.Sequencer(nil),
		MaxVersion: cfg.MaxVersion, StoredVersion: func() uint32 { return uint32(cfg.MaxVersion) },
		Refused: func() {
			c.Members.exclude(fmt.Errorf("the cluster version is above %d, the highest that this release supports: upgrade the proxy", cfg.MaxVersion))
		},
		Range: func(uint64, *placementpb.FromSequencer) {}, NewSession: func(_, _ uint64) {},
		Cut: c.takeServingCut,
	})
	if err != nil {
		return nil, err
	}
	c.Alarms, c.Members.client = proxyAlarms(c.NodeID, c.Client), c.Client

	x := &Cluster{core: c}
	kc := proxy.KeyspaceConfig{
		Ranges: remote.Config{ClusterID: c.ClusterID, NodeID: c.NodeID, Conn: x.conn, SilentAfter: cfg.electionTimeout()},
		Router: cfg.Router, Watch: cfg.Watch, History: &x.history, PaceCuts: c.paceCuts, Logger: c.log,
	}
	kc.Router.Sequencer, kc.Router.Leases = c.Client, c.Client
	kc.Router.Version, kc.Ranges.Home = c.Version.Current, c.Meta.Leader
	if peers.TuneKeyspace != nil {
		peers.TuneKeyspace(&kc)
	}
	if x.Keyspace, err = proxy.NewKeyspace(kc); err != nil {
		return nil, err
	}
	c.Cluster, c.Router, c.Frontier, c.Watch = x, x.Router, x.Frontier, x.Watch
	return c, nil
}

// diskless reports whether this is the core of a standalone proxy.
func (c *Core) diskless() bool { return c.engine == nil }

// storeFailed is closed when the store has a fault. A proxy's never is.
func (c *Core) storeFailed() <-chan struct{} {
	if c.diskless() {
		return nil
	}
	return c.Store.Failed()
}

// paceCuts tells the sequencer how soon this node needs its cuts.
func (c *Core) paceCuts(relaxed bool) (sent bool) {
	if c.Version.Current() < placementpb.Version2 {
		return false
	}
	c.Client.Send(&placementpb.ToSequencer{Body: &placementpb.ToSequencer_CutPace{CutPace: &placementpb.CutPace{Relaxed: relaxed}}})
	return true
}
