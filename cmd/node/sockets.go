package node

import (
	"net"
	"net/url"

	"go.etcd.io/etcd/client/pkg/v3/transport"

	"github.com/hawser-kv/hawser/cmd/config"
)

// bind opens a listener without TLS, with the configured socket options.
func (n *process) bind(u url.URL) (net.Listener, error) {
	if network, address := config.ListenAddress(u); network == "tcp" && !n.cfg.SocketOpts.Empty() {
		return transport.NewListenerWithOpts(address, "http", transport.WithSocketOpts(&n.cfg.SocketOpts))
	}
	return listenOn(u)
}
