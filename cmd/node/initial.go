package node

import (
	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/hawser-kv/hawser/cmd/config"
	"github.com/hawser-kv/hawser/range/engine"
)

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
