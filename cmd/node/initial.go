package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"strings"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/hawser-kv/hawser/cmd/config"
	"github.com/hawser-kv/hawser/placement/membership"
	"github.com/hawser-kv/hawser/range/engine"
)

// srvTimeouts is for how many election timeouts a node waits for usable SRV records.
const srvTimeouts = 30

// initialCluster returns the cluster that the --initial-* or --discovery-* flags describe. A node
// with data or with --join does not need them: it may get a cluster without members.
func (n *process) initialCluster(ctx context.Context) (config.Cluster, error) {
	c := &n.cfg
	hasData := engine.HasData(c.FS, c.DataDir)
	if len(c.Join) > 0 {
		return config.Cluster{}, nil
	}
	if c.Discovery.Enabled() && !hasData {
		return n.discoverCluster(ctx)
	}
	cluster, err := c.Cluster()
	if err != nil && hasData {
		return config.Cluster{}, nil
	}
	return cluster, err
}

// discoverCluster sets InitialCluster from etcd's discovery, and answers probes meanwhile.
func (n *process) discoverCluster(ctx context.Context) (config.Cluster, error) {
	l, err := openLobby(n.cfg, func() string { return "discovering the initial members" })
	if err != nil {
		return config.Cluster{}, err
	}
	defer l.close()
	c, d := n.cfg.Config, n.cfg.Discovery
	if d.SRV != "" {
		c.InitialCluster, err = membership.SRV{
			Domain: d.SRV, Suffix: d.SRVName, Name: c.Name, PeerURLs: c.InitialAdvertisePeerURLs, PrivateCA: c.PeerTLS.TrustedCAFile != "" || c.PeerAutoTLS,
			Resolver: cmp.Or[membership.SRVResolver](n.cfg.SRVResolver, net.DefaultResolver), Pause: c.ElectionTimeout, Attempts: srvTimeouts, Logger: n.log,
		}.Members(ctx)
	} else {
		c.InitialClusterToken = d.Token // as in etcd, for the same ids
		c.InitialCluster, err = n.register(ctx, c)
	}
	if err != nil {
		return config.Cluster{}, err
	}
	cluster, err := c.CheckedCluster()
	if err != nil {
		return cluster, fmt.Errorf("discovered members %q: %w", c.InitialCluster, err)
	}
	n.cfg.InitialCluster = c.InitialCluster
	return cluster, nil
}

// register returns the members that have registered at the discovery service, this one among them.
func (n *process) register(ctx context.Context, c config.Config) (string, error) {
	d := c.Discovery
	if c.InitialClusterState == config.ClusterExisting {
		return "", errors.New("--discovery-endpoints only bootstraps a new cluster; to add this node, use --join or --initial-cluster")
	}
	user, password := d.User, d.Password
	if password == "" {
		user, password, _ = strings.Cut(user, ":")
	}
	id, entry := c.DiscoveryEntry()
	return membership.DiscoveryService{
		Client: clientv3.ConfigSpec{
			Endpoints: d.Endpoints, RequestTimeout: d.RequestTimeout, DialTimeout: d.DialTimeout, KeepAliveTime: d.KeepAliveTime, KeepAliveTimeout: d.KeepAliveTimeout,
			Secure: &clientv3.SecureConfig{Cert: d.Cert, Key: d.Key, Cacert: d.CACert, InsecureTransport: !d.SecureTransport, InsecureSkipVerify: d.SkipTLSVerify},
			Auth:   &clientv3.AuthConfig{Username: user, Password: password},
		},
		Token: d.Token, MemberID: id, Entry: entry, Pause: c.ElectionTimeout / 2, Logger: n.log,
	}.Members(ctx)
}
