package node

import (
	"github.com/hawser-kv/hawser/cmd/config"
	"github.com/hawser-kv/hawser/range/engine"
)

// initialCluster returns the cluster that the --initial-* flags describe. A node with data does
// not need them: if they are invalid, it gets a cluster without members.
func (c *Config) initialCluster() (config.Cluster, error) {
	cluster, err := c.Cluster()
	if err != nil && engine.HasData(c.FS, c.DataDir) {
		return config.Cluster{}, nil
	}
	return cluster, err
}
