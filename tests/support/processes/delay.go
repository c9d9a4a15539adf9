package processes

import (
	"context"
	"net"

	"github.com/hawser-kv/hawser/tests/support/delay"
)

// delayed reports whether a forwarder stands at each member's Peer address.
func (c *Cluster) delayed() bool {
	return (c.opt.PeerDelay > 0 || c.opt.WrapPeer != nil) && c.opt.ConfigFile == nil
}

// listenPeerURL is where the member's process listens for peers.
func (m *Member) listenPeerURL() string {
	if m.behindForwarder == "" {
		return m.PeerURL()
	}
	return scheme(m.PeerTLS) + m.behindForwarder
}

// forward starts the member's forwarder, if it has one. The caller stops it when the process
// ends, so that peers find the port closed. What the process has sent still arrives.
func (m *Member) forward() (stop func(), err error) {
	if m.behindForwarder == "" {
		return func() {}, nil
	}
	network := m.cluster.opt.Network
	var l net.Listener
	if err := network.at(m.place, func() (err error) { l, err = net.Listen("tcp", m.Peer); return err }); err != nil {
		return nil, err
	}
	dial := func() (conn net.Conn, err error) {
		err = network.at(m.place, func() error { conn, err = net.Dial("tcp", m.behindForwarder); return err })
		if wrap := m.cluster.opt.WrapPeer; err == nil && wrap != nil {
			conn = wrap(conn)
		}
		return conn, err
	}
	go delay.Forward(context.Background(), l, dial, m.cluster.opt.PeerDelay)
	return func() { _ = l.Close() }, nil // it is closed only here
}

// at does something at the place of a member.
func (n *Network) at(place int, do func() error) error {
	if n == nil {
		return do()
	}
	n.open.RLock()
	defer n.open.RUnlock()
	if n.places == nil {
		return net.ErrClosed
	}
	return inside(n.places[place], do)
}
