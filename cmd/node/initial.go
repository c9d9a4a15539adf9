package node

import (
	"errors"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/hawser-kv/hawser/cmd/config"
	"github.com/hawser-kv/hawser/range/engine"
)

var errForceNewCluster = errors.New("--force-new-cluster is not supported on a member of a cluster of several nodes, and the data is unchanged: " +
	"remove the flag, and restore a backup if the cluster has lost its quorum for good")

// HasData reports whether a node has been initialized in a data directory on disk, or will be
// from etcd's files there.
func HasData(dir string) bool { return engine.HasData(vfs.Default, dir) || hasEtcdData(dir) }

// initialCluster returns the cluster that the --initial-* flags describe. A node with data does
// not need them: if they are invalid, it gets a cluster without members.
func (c *Config) initialCluster() (config.Cluster, error) {
	cluster, err := c.Cluster()
	if err != nil && engine.HasData(c.FS, c.DataDir) {
		return config.Cluster{}, nil
	}
	return cluster, err
}
