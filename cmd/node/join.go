package node

import (
	"context"
	"net"
	"slices"
	"strings"
	"time"

	"go.etcd.io/etcd/client/pkg/v3/types"
	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/cmd/config"
	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/internal/migrate"
	"github.com/hawser-kv/hawser/placement/membership"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/range/engine"
	"github.com/hawser-kv/hawser/range/peernet"
)

// lookupTimeout bounds the resolution of a member's host names. A silent nameserver takes 5 s.
const lookupTimeout = 30 * time.Second

// configureJoin prepares a node without data to join the running cluster that its flags name.
// It leaves the configuration of any other node alone. After an error, the data directory is
// untouched.
func (n *Node) configureJoin(ctx context.Context, cluster config.Cluster, cc *CoreConfig) error {
	if n.cfg.InitialClusterState != config.ClusterExisting || len(cluster.Members) < 2 || engine.HasData(n.cfg.FS, n.cfg.DataDir) {
		return nil
	}
	own := config.SortedURLStrings(n.cfg.InitialAdvertisePeerURLs)
	joiner := membership.Joiner{
		Name: n.cfg.Name, URLs: own, Others: peerURLsBeside(cluster, n.cfg.Name), Heartbeat: n.cfg.HeartbeatInterval, ElectionTimeout: n.cfg.ElectionTimeout,
		Among: func(l *placementpb.NodeList) *placementpb.Node { return memberAt(ctx, l, own) },
	}
	var found *placementpb.MemberDescription
	var self *placementpb.Node
	err := search(ctx, joiner.Others, func(t *background.Task) (err error) {
		found, self, err = membership.FindSeat(t, n.asker(discover, askRetries), joiner)
		return err
	})
	if err != nil {
		return err
	}
	if migrate.Needed(found.ClusterVersion) {
		return membership.OlderPeerError{Peer: "of --initial-cluster"}
	}
	cc.Engine.MustExist = false
	if added, err := membership.CheckJoin(found, self, cluster.ID); !added {
		return err
	}
	n.log.Info("joining an existing cluster",
		zap.Stringer("cluster-id", placementpb.NodeID(found.ClusterId)), zap.Stringer("member-id", placementpb.NodeID(self.NodeId)))
	cc.Engine.NewIDs = func() (uint64, uint64) { return found.ClusterId, self.NodeId }
	cc.Founding = &placementpb.Founding{Joined: found.Members}
	return nil
}

// memberAt returns the member with the peer URLs. As in etcd, a host name also matches the
// addresses that it resolves to.
func memberAt(ctx context.Context, l *placementpb.NodeList, sortedURLs []string) *placementpb.Node {
	if m := membership.MemberAt(l, sortedURLs); m != nil {
		return m
	}
	own := resolved(ctx, sortedURLs)
	for _, m := range l.Nodes {
		if len(own) > 0 && slices.Equal(resolved(ctx, m.PeerUrls), own) {
			return m
		}
	}
	return nil
}

// resolved returns the URLs with their hosts replaced by addresses, or nil if that fails.
func resolved(ctx context.Context, texts []string) (out []string) {
	ctx, cancel := context.WithTimeout(ctx, lookupTimeout)
	defer cancel()
	urls, err := types.NewURLs(texts)
	if err != nil {
		return nil
	}
	for _, u := range urls {
		if !strings.HasPrefix(u.Scheme, "http") {
			return nil
		}
		addrs, err := peernet.DNS.LookupNetIP(ctx, "ip", u.Hostname())
		if err != nil {
			return nil
		}
		texts := make([]string, len(addrs))
		for i, addr := range addrs {
			texts[i] = addr.Unmap().String()
		}
		u.Host = net.JoinHostPort(slices.Min(texts), u.Port())
		out = append(out, u.String())
	}
	slices.Sort(out)
	return out
}
