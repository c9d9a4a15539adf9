package transport

import (
	"errors"
	"fmt"
	"maps"
	"net"
	"slices"
	"strings"
	"time"

	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/keepalive"

	"github.com/hawser-kv/hawser/range/peernet"
	"github.com/hawser-kv/hawser/range/peernet/route"
)

// Peers returns the IDs of all peers in ascending order.
func (t *Transport) Peers() []uint64 {
	t.mu.RLock()
	defer t.mu.RUnlock()
	return slices.Sorted(maps.Keys(t.mu.peers))
}

// NodeOf returns the peer whose Conn, or control connection, is conn.
func (t *Transport) NodeOf(conn *grpc.ClientConn) (node uint64, ok bool) {
	t.mu.RLock()
	defer t.mu.RUnlock()
	for node, p := range t.mu.peers {
		if p.conn.ClientConn == conn || p.control.conn.ClientConn == conn {
			return node, true
		}
	}
	return 0, false
}

// SetPeers replaces the set of peers, given as peer URLs by node ID. An entry for this node is
// ignored. A removed peer's connections are closed, its frames and snapshots are refused, and
// Config.Link reports it down. A peer whose URLs change keeps its Conn. SetPeers does not wait
// for the network. If a URL is invalid, nothing changes.
func (t *Transport) SetPeers(urls map[uint64][]string) error {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.mu.stopped {
		return nil
	}
	urls = maps.Clone(urls)
	delete(urls, t.cfg.NodeID)
	if _, ok := urls[0]; ok {
		return errors.New("transport: node 0 cannot be a peer")
	}
	if err := t.network.SetPeers(urls); err != nil {
		return fmt.Errorf("transport: %w", err)
	}
	for node, p := range t.mu.peers {
		if _, ok := urls[node]; !ok {
			delete(t.mu.peers, node)
			p.cancel()
		}
	}
	t.mu.urls = urls
	for node := range urls {
		if t.mu.peers[node] != nil {
			continue
		}
		if err := t.addPeerLocked(node); err != nil {
			return fmt.Errorf("transport: node %x: %w", node, err)
		}
	}
	return nil
}

func (t *Transport) addPeerLocked(node uint64) error {
	pings := keepaliveAmong(len(t.mu.urls))
	control, err := t.dial(node, pings)
	if err != nil {
		return err
	}
	conn, err := t.dial(node, pings, t.divert(control)...)
	if err != nil {
		return errors.Join(err, control.Close())
	}
	snapshots, err := t.dial(node, keepalive.ClientParameters{Time: keepaliveTime, Timeout: keepaliveTimeout})
	if err != nil {
		return errors.Join(err, conn.Close(), control.Close())
	}
	p := newPeer(t, node, conn, snapshots, control)
	t.mu.peers[node] = p
	t.running.Go(func() {
		p.run()
		if p.up.Swap(false) && t.removed(node) {
			t.cfg.Link(node, false)
		}
	})
	return nil
}

// keepaliveAmong returns the pings of an idle connection to one of so many peers. All of them together
// cost no more than keepalivePeers do. The timeout grows as much as the interval: the answer may wait
// behind TLS handshakes with all peers, and closing the connection would add another.
func keepaliveAmong(peers int) keepalive.ClientParameters {
	const keepalivePeers = 8
	extra := keepaliveTime * time.Duration(max(peers-keepalivePeers, 0)) / keepalivePeers
	return keepalive.ClientParameters{Time: keepaliveTime + extra, Timeout: keepaliveTimeout + extra, PermitWithoutStream: true}
}

// removed reports whether a running Transport no longer has the peer.
func (t *Transport) removed(node uint64) bool {
	t.mu.RLock()
	defer t.mu.RUnlock()
	return !t.mu.stopped && t.mu.peers[node] == nil
}

// Listen wraps a listener for peers. The gRPC server must serve the result, or this node can neither
// relay nor be reached through a relay.
func (t *Transport) Listen(l net.Listener) net.Listener { return t.network.Listen(l) }

// Routes returns the route to each peer.
func (t *Transport) Routes() map[uint64]route.Route { return t.network.Routes() }

// urlsOf returns a peer's URLs.
func (t *Transport) urlsOf(node uint64) []string {
	t.mu.RLock()
	defer t.mu.RUnlock()
	return t.mu.urls[node]
}

// dial returns a connection to a peer. The interceptors of first come before Config.Greet.
func (t *Transport) dial(node uint64, pings keepalive.ClientParameters, first ...grpc.DialOption) (*memberConn, error) {
	return newMemberConn(t.network, node, t.cfg.pauses, pings, func(err error) {
		if wrong := (peernet.WrongNodeError{}); errors.As(err, &wrong) {
			t.logWrongNode(wrong)
			if wrong.Got.Cluster != 0 && wrong.Got.Cluster != wrong.Want.Cluster {
				t.cfg.OtherCluster(node)
			}
		}
	}, append(first, grpc.WithChainStreamInterceptor(t.cfg.Greet))...)
}

// logWrongNode warns once a minute that a peer's address leads to another node.
func (t *Transport) logWrongNode(wrong peernet.WrongNodeError) {
	otherCluster := wrong.Got.Cluster != wrong.Want.Cluster
	if !t.warnings.Allow(fmt.Sprint("wrong node ", wrong.Want.Node, otherCluster), time.Now()) {
		return
	}
	log := t.log.With(zap.String("peer", fmt.Sprintf("%x", wrong.Want.Node)), zap.String("address", strings.Join(t.urlsOf(wrong.Want.Node), ",")),
		zap.Stringer("expected", wrong.Want), zap.Stringer("found", wrong.Got))
	if wrong.Got.Cluster == 0 {
		log.Info("a node without data answers at the address of a peer; redialing")
		return
	}
	if !otherCluster {
		log.Warn("another member answers at the address of a peer; redialing")
		return
	}
	// Start scripts for etcd, such as Bitnami's, match the whole error field.
	log.Warn("another cluster answers at the address of a peer; redialing", zap.String("error", "cluster ID mismatch"),
		zap.String("hint", "unless the address is stale, the data directories were made with different values of --initial-cluster or "+
			"--initial-cluster-token, one was restored from a backup, or a joining node lacked --initial-cluster-state existing; "+
			"correct the new node's flags and empty its data directory, but never that of a node that has served (docs/recovery.md)"))
}
