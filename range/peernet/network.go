// Package peernet opens byte streams between the members of a cluster, and keeps them flowing when
// a link between two members fails.
//
// A node probes the peers that fall silent, and package route chooses between the direct link and a relay. A
// stream is a session, which moves to the chosen path without losing a byte. So the protocols above
// need not know about partial partitions.
//
// It must never know what the streams carry.
package peernet

import (
	"context"
	"crypto/tls"
	"fmt"
	"maps"
	"net"
	"net/http"
	"net/url"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/internal/background/beat"
	"github.com/hawser-kv/hawser/internal/expbackoff"
	"github.com/hawser-kv/hawser/internal/logging"
	"github.com/hawser-kv/hawser/range/peernet/route"
)

// Config configures a Network. Only Listen needs Misdirected and ProbedBy.
type Config struct {
	// NodeID is 0 for a standalone proxy.
	ClusterID, NodeID uint64
	// ElectionTimeout scales all timeouts.
	ElectionTimeout time.Duration
	// Grid aligns the ticks with the node's other periodic work.
	Grid beat.Grid
	// Slack returns what is left of the time allowed for a large write, whose copies can pause a
	// whole process. Meanwhile silence changes no route. It must not block.
	Slack func() time.Duration
	// Meter is the node's monitor of its load.
	Meter meter
	// TLS protects the connections with https peers.
	TLS TLS
	// Dial opens a socket.
	Dial func(ctx context.Context, network, address string) (net.Conn, error)
	// Proxy selects the proxy for a peer URL.
	Proxy func(*http.Request) (*url.URL, error)
	// Misdirected is told of a refused connection that was meant for another node.
	Misdirected func(from net.Addr, why WrongNodeError)
	// ProbedBy is told when a member of some cluster takes this node for its peer.
	ProbedBy func(clusterID, nodeID uint64)
	Logger   *zap.Logger
}

// TLS starts TLS on connections, with the certificates of the moment.
type TLS interface {
	Client(conn net.Conn, host string) *tls.Conn
	// Server is for a stream that a relay brings to a TLS listener.
	Server(conn net.Conn) *tls.Conn
	// Current ends when the certificates change. The probes then reconnect, which moves all streams to new connections.
	Current() context.Context
}

// maxTick makes a relay take over before gRPC's keepalive gives a connection up, however long the
// election timeout is.
const maxTick = 500 * time.Millisecond

// Network is one node's view of its peers. It is safe for concurrent use.
type Network struct {
	cfg      Config
	tick     time.Duration
	warnings logging.Limiter
	turns    turns
	// peerCount is that of the last tick.
	peerCount atomic.Int64

	ctx     context.Context
	cancel  context.CancelFunc
	running sync.WaitGroup

	mu    sync.Mutex
	peers map[uint64]*peer
	table route.Table
	// sessions are the open ones, whichever end has dialled.
	sessions map[sessionID]*session
}

// peer is another member. Network.mu guards its mutable fields.
type peer struct {
	id uint64
	// ctx ends when the peer is removed.
	ctx    context.Context
	cancel context.CancelFunc
	// due asks for the next probe; seen ends the pause before the next attempt to connect.
	due, seen chan struct{}
	activity  activity
	patience  *expbackoff.Patience

	endpoints   []endpoint
	preferred   int // index of the endpoint to try first
	path        *path
	stopProbing context.CancelFunc
}

// path is the way that streams to a peer take, until ctx ends.
type path struct {
	via    uint64 // the relay, or 0
	ctx    context.Context
	cancel context.CancelFunc
}

// reroute makes all streams to the peer move to new connections.
func (p *peer) reroute(via uint64) {
	if p.path != nil {
		p.path.cancel()
	}
	p.path = &path{via: via}
	p.path.ctx, p.path.cancel = context.WithCancel(p.ctx)
}

// newDialler returns a Network that can only open sockets, and so needs no Stop.
func newDialler(cfg Config) *Network {
	return &Network{cfg: cfg, tick: min(cfg.ElectionTimeout/route.TicksPerElection, maxTick)}
}

// New returns a Network without peers. The caller must call Stop.
func New(cfg Config) *Network {
	n := newDialler(cfg)
	n.warnings.Interval, n.table.Self = time.Minute, cfg.NodeID
	n.peers, n.sessions = make(map[uint64]*peer), make(map[sessionID]*session)
	n.turns.taken = make(chan struct{}, maxTurns)
	n.ctx, n.cancel = context.WithCancel(context.Background())
	n.running.Go(n.keepRoutes)
	return n
}

// Stop ends probing and relaying, and closes the streams that Dial returned.
func (n *Network) Stop() {
	n.mu.Lock()
	n.cancel()
	n.mu.Unlock()
	n.running.Wait()
}

// SetPeers replaces the set of peers, given as peer URLs by node ID. Streams to and from a removed
// peer are closed. When a peer's URLs change, new streams use them at once. Existing streams move
// only when the direct link fails, because the peer may not listen there before its restart. After
// an error nothing has changed.
func (n *Network) SetPeers(urls map[uint64][]string) error {
	parsed := make(map[uint64][]endpoint, len(urls))
	for id, list := range urls {
		endpoints, err := parseEndpoints(list)
		if err != nil {
			return fmt.Errorf("node %x: %w", id, err)
		}
		parsed[id] = endpoints
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.ctx.Err() != nil {
		return nil
	}
	for id, p := range n.peers {
		if parsed[id] == nil {
			p.cancel()
			delete(n.peers, id)
			n.closeSessionsLocked(id)
		}
	}
	n.table.SetPeers(slices.Collect(maps.Keys(parsed)))
	for id, endpoints := range parsed {
		p := n.peers[id]
		switch {
		case p == nil:
			p = &peer{id: id, patience: new(expbackoff.Patience), due: make(chan struct{}, 1), seen: make(chan struct{}, 1)}
			p.ctx, p.cancel = context.WithCancel(n.ctx)
			n.peers[id] = p
		case slices.Equal(p.endpoints, endpoints):
			continue
		case n.table.Route(id).Kind == route.Direct:
			// When the probes' connection breaks, keepProbing reconnects and moves the streams.
			p.endpoints, p.preferred = endpoints, 0
			continue
		default:
			p.stopProbing()
		}
		p.endpoints, p.preferred = endpoints, 0
		p.reroute(n.table.Route(id).Via)
		var ctx context.Context
		ctx, p.stopProbing = context.WithCancel(p.ctx)
		n.running.Go(func() { n.keepProbing(ctx, p) })
	}
	return nil
}

// Routes returns the route to each peer.
func (n *Network) Routes() map[uint64]route.Route {
	n.mu.Lock()
	defer n.mu.Unlock()
	routes := make(map[uint64]route.Route, len(n.peers))
	for id := range n.peers {
		routes[id] = n.table.Route(id)
	}
	return routes
}

// MaxDialTimeout is how long a caller should allow for a dial, which ends by itself.
func (n *Network) MaxDialTimeout() time.Duration { return n.DialTimeout() << expbackoff.MaxDoublings }

// DialTimeout is the timeout of a dial until a TLS handshake with its peer has timed out.
func (n *Network) DialTimeout() time.Duration { return max(2*time.Second, 2*n.cfg.ElectionTimeout) }

func (n *Network) peer(id uint64) (*peer, error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if p := n.peers[id]; p != nil {
		return p, nil
	}
	return nil, fmt.Errorf("node %x is not a member", id)
}

func (n *Network) pathTo(p *peer) *path {
	n.mu.Lock()
	defer n.mu.Unlock()
	return p.path
}

// endpointsOf returns a peer's endpoints, the preferred one first.
func (n *Network) endpointsOf(p *peer) []endpoint {
	n.mu.Lock()
	defer n.mu.Unlock()
	return slices.Concat(p.endpoints[p.preferred:], p.endpoints[:p.preferred])
}

// prefer makes the endpoint that comes skip places after e the preferred one.
func (n *Network) prefer(p *peer, e endpoint, skip int) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if i := slices.Index(p.endpoints, e); i >= 0 {
		p.preferred = (i + skip) % len(p.endpoints)
	}
}

// either returns a context that ends with the first of two.
func either(a, b context.Context) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancel(a)
	stop := context.AfterFunc(b, cancel)
	return ctx, func() { stop(); cancel() }
}

// closeWith closes conn when ctx ends, unless the returned function was called before.
func closeWith(ctx context.Context, conn net.Conn) (stop func() bool) {
	return context.AfterFunc(ctx, func() { _ = conn.Close() })
}
