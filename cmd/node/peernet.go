package node

import (
	"context"
	"crypto/tls"
	"errors"
	"net"
	"net/http"
	"net/url"
	"time"

	"github.com/hawser-kv/hawser/cmd/config"
	"github.com/hawser-kv/hawser/cmd/tlsport"
	"github.com/hawser-kv/hawser/range/peernet"
)

// peerNetwork configures the connections to other nodes. Call it after listenForPeers.
func (n *process) peerNetwork() peernet.Config {
	return peernet.Config{
		ElectionTimeout: n.cfg.ElectionTimeout,
		Grid:            n.tasks.Grid(),
		Slack:           n.slack,
		Dial:            n.dialPeer,
		Proxy:           http.ProxyFromEnvironment,
		Logger:          n.log,
		Meter:           &n.monitor,
		// A relayed stream comes from the relay's address, so its certificate is not compared with it.
		TLS: &n.peerTLS,
	}
}

// dialPeer opens a socket to another node, which counts towards this one's limit.
func (n *process) dialPeer(ctx context.Context, network, address string) (net.Conn, error) {
	if network == "unix" {
		address = n.socketPath(address)
	}
	conn, err := peernet.DNS.Dial(ctx, network, address)
	if err != nil {
		return nil, err
	}
	return n.sockets.Limit(conn), nil
}

// answerTimeout is how long a peer may take for a short request, as for a dial.
func answerTimeout(electionTimeout time.Duration) time.Duration {
	return 2 * max(electionTimeout, time.Second)
}

// bindForPeers listens on a peer URL. It does not use etcd's TLS listener, which stops for good at
// the first failed accept.
func (n *process) bindForPeers(u url.URL, refused func(*tls.Conn, error)) (net.Listener, error) {
	if config.IsSecure(u) && !n.peerTLS.HasCertificate() {
		return nil, errors.New("give --peer-cert-file and --peer-key-file, or --peer-auto-tls")
	}
	l, err := n.bind(u)
	if err != nil || !config.IsSecure(u) {
		return l, err
	}
	return tlsport.NewListener(l, n.peerTLS.PeerServer, tlsport.PeerHandshakeTimeout, refused), nil
}
