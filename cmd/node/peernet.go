package node

import (
	"crypto/tls"
	"fmt"

	"github.com/hawser-kv/hawser/range/peernet"
)

// peerNetwork configures the connections to other nodes. Call it after listenForPeers.
func (n *Node) peerNetwork() peernet.Config {
	return peernet.Config{
		ElectionTimeout: n.cfg.ElectionTimeout,
		ClientTLS: func() (*tls.Config, error) {
			config, err := n.peerTLS.ClientConfig()
			if err != nil {
				return nil, fmt.Errorf("TLS between nodes: %w", err)
			}
			return config, nil
		},
	}
}
