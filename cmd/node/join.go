package node

import (
	"context"
	"errors"
	"net"
	"slices"
	"strings"
	"time"

	"go.etcd.io/etcd/client/pkg/v3/types"
	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"

	"github.com/hawser-kv/hawser/background"
	"github.com/hawser-kv/hawser/cmd/config"
	"github.com/hawser-kv/hawser/internal/migrate"
	"github.com/hawser-kv/hawser/placement/discovery"
	"github.com/hawser-kv/hawser/placement/membership"
	"github.com/hawser-kv/hawser/placement/meta"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/range/engine"
	"github.com/hawser-kv/hawser/range/peernet"
)

// lookupTimeout bounds the resolution of a member's host names. A silent nameserver takes 5 s.
const lookupTimeout = 30 * time.Second

// askRetries is how often askPeer doubles the timeout of a slow TLS handshake. It is low because
// a joining node asks its peers in turn, and the first may be frozen.
const askRetries = 2

// Discover implements placementpb.NodesServer.
func (s nodesServer) Discover(_ context.Context, r *placementpb.DiscoverRequest) (*placementpb.DiscoverResponse, error) {
	c := s.core
	if current, supported := c.Version.Current(), placementpb.Version(r.MaxVersion); supported < current {
		// With this code, the caller's --force-new-cluster check still counts this member as running.
		return nil, status.Errorf(codes.Unimplemented,
			"the cluster version is %d, and the joining node's release supports only %d: upgrade that node", current, supported)
	}
	return &placementpb.DiscoverResponse{ClusterId: c.ClusterID, Members: c.Members.List(), StoredVersion: c.engine.ClusterVersion()}, nil
}

// configureJoin prepares a node without data to join the running cluster that its flags name.
// It leaves the configuration of any other node alone. After an error, the data directory is
// untouched.
func (n *Node) configureJoin(ctx context.Context, cluster config.Cluster, cc *CoreConfig) error {
	if n.cfg.InitialClusterState != config.ClusterExisting || len(cluster.Members) < 2 || engine.HasData(n.cfg.FS, n.cfg.DataDir) {
		return nil
	}
	found, err := n.discover(ctx, cluster)
	if err != nil {
		return err
	}
	if migrate.Needed(found.StoredVersion) {
		return membership.OlderPeerError{Peer: "of --initial-cluster"}
	}
	cc.Engine.MustExist = false
	// The node can roll back as far as the others, and replacing members does not raise the version.
	cc.Engine.ClusterVersion = found.StoredVersion
	if added, err := membership.CheckJoin(found.DiscoverResponse, found.Self, cluster.ID); !added {
		return err
	}
	n.log.Info("joining an existing cluster",
		zap.Stringer("cluster-id", placementpb.NodeID(found.ClusterId)), zap.Stringer("member-id", placementpb.NodeID(found.Self.NodeId)))
	cc.Engine.NewIDs = func() (uint64, uint64) { return found.ClusterId, found.Self.NodeId }
	cc.Founding = &placementpb.Founding{Joined: found.Members}
	return nil
}

// discover asks the other nodes of --initial-cluster which member this node is.
func (n *process) discover(ctx context.Context, cluster config.Cluster) (found discovery.Listing, err error) {
	own := slices.Sorted(slices.Values(urlStrings(n.cfg.InitialAdvertisePeerURLs)))
	j := discovery.Joiner{Self: discovery.Peer{Name: n.cfg.Name, URLs: own}, Heartbeat: n.cfg.HeartbeatInterval, ElectionTimeout: n.cfg.ElectionTimeout}
	var urls []string
	for _, m := range cluster.Members {
		if m.Name != n.cfg.Name {
			j.Others = append(j.Others, discovery.Peer{Name: m.Name, URLs: urlStrings(m.PeerURLs)})
			urls = append(urls, urlStrings(m.PeerURLs)...)
		}
	}
	peernet.DNS.Prefetch(ctx, urls)
	err = runTask(ctx, func(t *background.Task) (err error) {
		j.Ask = func(urls []string, done func(discovery.Listing, error)) {
			t.Group().Go(func(*background.Task) {
				answer, err := n.askPeer(ctx, urls)
				if err != nil {
					done(discovery.Listing{}, err)
					return
				}
				done(discovery.Listing{DiscoverResponse: answer, Self: memberAt(ctx, answer.Members, own)}, nil)
			})
		}
		found, err = j.Find(t)
		return err
	})
	return found, err
}

// memberAt returns the member with the peer URLs. As in etcd, a host name also matches the
// addresses that it resolves to.
func memberAt(ctx context.Context, l *placementpb.NodeList, sortedURLs []string) *placementpb.Node {
	for _, m := range l.Nodes {
		if slices.Equal(slices.Sorted(slices.Values(m.PeerUrls)), sortedURLs) {
			return m
		}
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

// askPeer asks the node at the peer URLs which cluster it belongs to.
func (n *process) askPeer(ctx context.Context, urls []string) (*placementpb.DiscoverResponse, error) {
	return askPeerOver(ctx, n.peerNetwork(), urls, askRetries)
}

// askPeerOver is askPeer with so many retries of a slow TLS handshake, each twice as long as the last.
func askPeerOver(ctx context.Context, cfg peernet.Config, urls []string, retries int) (*placementpb.DiscoverResponse, error) {
	const peer = 1 // its real id is not known yet
	network := peernet.New(cfg)
	defer network.Stop()
	if err := network.SetPeers(map[uint64][]string{peer: urls}); err != nil {
		return nil, err
	}
	conn, err := grpc.NewClient("passthrough:///peer", grpc.WithNoProxy(), grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithContextDialer(func(ctx context.Context, _ string) (net.Conn, error) {
			return network.DialPatiently(ctx, peer, retries)
		}))
	if err != nil {
		return nil, err
	}
	defer conn.Close()
	ctx, cancel := context.WithTimeout(ctx, network.DialTimeout()<<(retries+1)-network.DialTimeout())
	defer cancel()
	found, err := placementpb.NewNodesClient(conn).Discover(ctx, &placementpb.DiscoverRequest{MaxVersion: uint32(placementpb.MaxVersion)})
	if err != nil {
		return nil, err
	}
	if l := found.Members; found.ClusterId == 0 || len(l.GetNodes()) == 0 || l.Generation() > 0 && meta.CheckMembers(l) != "" {
		return nil, errors.New("the node sent an invalid member list")
	}
	return found, nil
}
