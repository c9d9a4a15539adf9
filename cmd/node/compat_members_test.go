package node

import (
	"testing"

	"github.com/hawser-kv/hawser/placement"
	"github.com/hawser-kv/hawser/placement/client"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proxy"
)

// cutLink is a way to the sequencer that loses everything.
type cutLink struct{}

func (cutLink) Receive(*placementpb.ToSequencer) {}

func (cutLink) Query(_, _, _ uint64, _ []*placementpb.RangeEpoch, _ []int64) (int64, int64, bool) {
	return 0, 0, false
}

func TestOpenProxyCoreHasItsReleasedParts(t *testing.T) {
	members := &placementpb.NodeList{Nodes: []*placementpb.Node{{NodeId: 1}}}
	c, err := OpenProxyCore(CoreConfig{}, ProxyIdentity{ClusterID: 7, NodeID: 99, Members: members}, &Peers{
		Sequencer:    func(*placement.Service) client.Link { return cutLink{} },
		Followed:     func() (uint64, uint64) { return 1, 5 },
		TuneKeyspace: func(kc *proxy.KeyspaceConfig) { kc.History.LaterPause = -1 },
	})
	if err != nil {
		t.Fatal(err)
	}
	defer c.Cluster.Ranges.Close()
	defer c.Router.Stop()
	c.Cluster.Tick(10)
	if c.NodeID != 99 || c.Meta.Leader() != 1 || c.Meta.Term() != 5 || c.Members.List() != members ||
		c.Version.Supported() != placementpb.MaxVersion || c.Alarms.NoSpace() || c.Auth.View().Enabled() {
		t.Errorf("proxy %x follows %x in term %d, with the members %v", c.NodeID, c.Meta.Leader(), c.Meta.Term(), c.Members.List())
	}
	if source := c.BackupSource(); source.Keyspace != c.Cluster.Keyspace || source.LocalPin != nil {
		t.Error("a backup through the proxy does not read from the members alone")
	}
	if loads := c.NodeLoads(t.Context()); len(loads) != 0 {
		t.Errorf("loads %v, though no member can be reached", loads)
	}
}
