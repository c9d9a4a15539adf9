package node

import (
	"errors"
	"fmt"
	"net"
	"net/url"
	"os"
	"slices"
	"syscall"

	"github.com/hawser-kv/hawser/cmd/config"
	"github.com/hawser-kv/hawser/cmd/tlsport"
)

// isLeftBehind reports that a path is a socket on which nobody listens.
func isLeftBehind(path string) bool {
	info, err := os.Lstat(path)
	if err != nil || info.Mode().Type() != os.ModeSocket {
		return false
	}
	c, err := net.Dial("unix", path)
	if err == nil {
		_ = c.Close() // only its existence matters
	}
	return errors.Is(err, syscall.ECONNREFUSED)
}

func (n *process) listen() error {
	connections, err := connectionLimit(descriptorLimit(), n.machine.OpenFiles())
	if err != nil {
		return err
	}
	if err := n.loadClientTLS(); err != nil {
		return err
	}
	refused := tlsport.LogRefusals("client", n.log)
	shared := newPlaces(connections, n.log)
	n.clientPlaces = shared
	for _, group := range []struct {
		what   string
		urls   []url.URL
		to     *[]net.Listener
		places *places
	}{
		{"clients", n.cfg.ListenClientURLs, &n.listeners, shared},
		{"HTTP", n.cfg.ListenClientHTTPURLs, &n.webListeners, shared},
		{"metrics", n.cfg.ListenMetricsURLs, &n.metricsListeners, newPlaces(metricsConnections, n.log)},
	} {
		for _, u := range group.urls {
			l, err := n.bind(u)
			if err != nil {
				n.closeListeners()
				return fmt.Errorf("listen for %s on %s: %w", group.what, u.String(), err)
			}
			if connections > 0 {
				l = &limitedListener{Listener: l, places: group.places, closed: make(chan struct{})}
			}
			if config.IsSecure(u) {
				l = tlsport.NewListener(l, n.clientTLS.Server, tlsport.HandshakeTimeout, refused)
				if group.to == &n.listeners {
					l = tlsport.GoAwayListener{Listener: l}
				}
			}
			*group.to = append(*group.to, l)
		}
	}
	if n.cfg.Several() {
		if err := n.listenForPeers(); err != nil {
			n.closeListeners()
			return err
		}
	}
	for i, u := range n.cfg.ListenClientURLs {
		n.cfg.AdvertiseClientURLs = realPort(n.cfg.AdvertiseClientURLs, u, n.listeners[i])
	}
	return nil
}

// listenForPeers listens for the other nodes of the cluster, if that is not done yet. The
// flags may not name them any more when the data does.
func (n *process) listenForPeers() error {
	if n.peerListeners != nil {
		return nil
	}
	if len(n.cfg.ListenPeerURLs) == 0 {
		return errors.New("an embedded server needs ListenPeerUrls to have other members or proxies")
	}
	if err := n.loadPeerTLS(); err != nil {
		return err
	}
	refused := tlsport.LogRefusals("peer", n.log)
	for _, u := range n.cfg.ListenPeerURLs {
		l, err := n.bindForPeers(u, refused)
		if err != nil {
			n.closePeerListeners()
			return fmt.Errorf("listen for other nodes on %s: %w", u.String(), err)
		}
		n.peerListeners = append(n.peerListeners, l)
	}
	return nil
}

// realPort replaces a port 0 in what is advertised for u by l's.
func realPort(advertised []url.URL, u url.URL, l net.Listener) []url.URL {
	if network, _ := config.ListenAddress(u); network != "tcp" || u.Port() != "0" {
		return advertised
	}
	_, port, _ := net.SplitHostPort(l.Addr().String()) // that of TCP has one
	out := slices.Clone(advertised)
	for i, a := range out {
		if a.Host == u.Host {
			out[i].Host = net.JoinHostPort(a.Hostname(), port)
		}
	}
	return out
}

func (n *process) closeListeners() {
	for _, l := range slices.Concat(n.listeners, n.webListeners, n.metricsListeners, n.peerListeners) {
		_ = l.Close() // given up
	}
}

func (n *process) closePeerListeners() {
	for _, l := range n.peerListeners {
		_ = l.Close() // given up
	}
	n.peerListeners = nil
}
