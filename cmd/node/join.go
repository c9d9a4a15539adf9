package node

import (
	"context"
	"errors"
	"fmt"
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

	"github.com/hawser-kv/hawser/cmd/config"
	"github.com/hawser-kv/hawser/placement/discovery"
	"github.com/hawser-kv/hawser/placement/membership"
	"github.com/hawser-kv/hawser/placement/meta"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/range/engine"
	"github.com/hawser-kv/hawser/range/peernet"
)

// lookupTimeout bounds the resolution of a member's host names.
const lookupTimeout = 2 * time.Second

// Discover implements placementpb.NodesServer.
func (s nodesServer) Discover(_ context.Context, r *placementpb.DiscoverRequest) (*placementpb.DiscoverResponse, error) {
	c := s.core
	if current, supported := c.Version.Current(), discoveredVersion(r.MaxVersion); supported < current {
		// With this code, the caller's --force-new-cluster check still counts this member as running.
		return nil, status.Errorf(codes.Unimplemented,
			"the cluster version is %d, and the joining node's release supports only %d: upgrade that node", current, supported)
	}
	return &placementpb.DiscoverResponse{ClusterId: c.ClusterID, Members: c.Members.List(), StoredVersion: c.engine.ClusterVersion()}, nil
}

// discoveredVersion reads a version field of Discover, which releases of version 2 leave out.
func discoveredVersion(field uint32) placementpb.Version {
	return max(placementpb.Version(field), placementpb.Version2)
}

// configureJoin prepares a node without data to join the running cluster that its flags name.
// It leaves the configuration of any other node alone. After an error, the data directory is
// untouched.
func (n *Node) configureJoin(ctx context.Context, cluster config.Cluster, cc *CoreConfig) error {
	if n.cfg.InitialClusterState != config.ClusterExisting || len(cluster.Members) < 2 || engine.HasData(n.cfg.FS, n.cfg.DataDir) {
		return nil
	}
	found, self, err := n.discover(ctx, cluster)
	if err != nil {
		return err
	}
	cc.Engine.MustExist = false
	// The node can roll back as far as the others, and replacing members does not raise the version.
	cc.Engine.ClusterVersion = uint32(discoveredVersion(found.StoredVersion))
	if added, err := membership.CheckJoin(found, self, cluster.ID); !added {
		return err
	}
	n.log.Info("joining an existing cluster",
		zap.Stringer("cluster-id", placementpb.NodeID(found.ClusterId)), zap.Stringer("member-id", placementpb.NodeID(self.NodeId)))
	cc.Engine.NewIDs = func() (uint64, uint64) { return found.ClusterId, self.NodeId }
	cc.Founding = &placementpb.Founding{Joined: found.Members}
	return nil
}

// discover asks the other nodes of --initial-cluster until one lists a member with this
// node's peer URLs. A node that lags may not list it yet.
func (n *Node) discover(ctx context.Context, cluster config.Cluster) (*placementpb.DiscoverResponse, *placementpb.Node, error) {
	own := urlStrings(n.cfg.InitialAdvertisePeerURLs)
	slices.Sort(own)
	deadline := time.Now().Add(discovery.Timeouts * n.cfg.ElectionTimeout)
	for {
		var unreachable []error
		var answered *placementpb.DiscoverResponse
		for _, m := range cluster.Members {
			if m.Name == n.cfg.Name {
				continue
			}
			found, err := n.askPeer(ctx, urlStrings(m.PeerURLs))
			if err != nil {
				unreachable = append(unreachable, fmt.Errorf("%s: %w", m.Name, err))
				continue
			}
			answered = found
			if self := memberAt(ctx, found.Members, own); self != nil {
				return found, self, nil
			}
		}
		select {
		case <-ctx.Done():
			return nil, nil, ctx.Err()
		case <-time.After(n.cfg.HeartbeatInterval):
		}
		switch {
		case time.Now().Before(deadline):
		case answered != nil:
			return nil, nil, fmt.Errorf("cluster %x has no member with the peer URLs %s: run `etcdctl member add %s --peer-urls=%[2]s` first",
				answered.ClusterId, strings.Join(own, ","), n.cfg.Name)
		default:
			return nil, nil, fmt.Errorf("cannot fetch cluster info from peer urls; check --initial-cluster and the peer TLS flags: %w",
				errors.Join(unreachable...))
		}
	}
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
		addrs, err := net.DefaultResolver.LookupNetIP(ctx, "ip", u.Hostname())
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
func (n *Node) askPeer(ctx context.Context, urls []string) (*placementpb.DiscoverResponse, error) {
	const peer = 1 // its real id is not known yet
	network := peernet.New(n.peerNetwork())
	defer network.Stop()
	if err := network.SetPeers(map[uint64][]string{peer: urls}); err != nil {
		return nil, err
	}
	conn, err := grpc.NewClient("passthrough:///peer", grpc.WithNoProxy(), grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithContextDialer(func(ctx context.Context, _ string) (net.Conn, error) { return network.Dial(ctx, peer) }))
	if err != nil {
		return nil, err
	}
	defer conn.Close()
	ctx, cancel := context.WithTimeout(ctx, network.DialTimeout())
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
